//! Drills in which a holder is partitioned just after a grant, from a primary that has a replica.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use leasehold::{Downgrade, Loss};

use super::*;

/// Longer than a holder relies on a lease that the replica may not know of.
const PARTITION: Duration = Duration::from_secs(6);
/// Within two heartbeats, a process learns that the replica has its entry.
const REPLICATION: Duration = Duration::from_secs(7);

/// A relay in front of each port to which one process connects.
#[derive(Clone, Default)]
struct Network(Arc<Mutex<BTreeMap<u16, Relay>>>);

impl Network {
    fn connect(&self, servers: &Servers) -> RedisBackend {
        let url = match servers {
            Servers::Address([primary, _], _) => primary.tcp_url(),
            _ => servers.url(),
        };
        let relayed = url.split_inclusive([':', ',', '/']).map(|part| {
            let digits = part.trim_end_matches([',', '/']);
            let relayed = |port| part.replace(digits, &self.relay_port(port).to_string());
            digits.parse().map_or_else(|_| part.to_owned(), relayed)
        });

        let network = self.clone();
        let config = RedisConfig::new(relayed.collect::<String>())
            .address_map(move |host, port| (host.to_owned(), network.relay_port(port)));
        block_on(config.connect()).unwrap()
    }

    fn relay_port(&self, port: u16) -> u16 {
        self.0.lock().unwrap().entry(port).or_insert_with(|| Relay::to_port(port)).port()
    }

    fn partition(&self) {
        self.0.lock().unwrap().values().for_each(Relay::partition);
        wait(PARTITION);
        self.0.lock().unwrap().values().for_each(Relay::heal);
    }
}

fn wait(duration: Duration) {
    block_on(leasehold::Runtime::background().sleep(duration));
}

/// Returns a locker that holds nothing, and knows that the replica has its entry.
fn registered_locker(backend: &RedisBackend, key: &str) -> Locker {
    let locker = Locker::new(backend.clone());
    block_on(block_on(locker.acquire(key)).unwrap().finish()).unwrap();
    wait(REPLICATION);
    locker
}

fn assert_keeps_covered_leases(servers: &Servers) {
    let network = Network::default();
    let [first, new, read, long] = servers.keys();
    let locker = registered_locker(&network.connect(servers), &first);

    let new = block_on(locker.acquire(&new)).unwrap();
    let mut read = block_on(locker.write(&read).acquire()).unwrap();
    assert_eq!(block_on(read.downgrade()).unwrap(), Downgrade::Downgraded);
    // The replica's entry ends before this lease, but long after the partition.
    let long = block_on(locker.lock(&long).ttl(SECOND * 3_600).acquire()).unwrap();
    network.partition();

    until("the process is back", || block_on(locker.inspect(new.key())).is_ok());
    for guard in [new, read, long] {
        assert_eq!(guard.loss(), None, "{}", guard.key());
        block_on(guard.finish()).unwrap();
    }
}

#[test]
fn partition_ends_no_new_lease_behind_one_address() {
    assert_keeps_covered_leases(&Servers::address());
}

#[test]
fn partition_ends_no_new_lease_with_sentinels() {
    assert_keeps_covered_leases(&Servers::sentinels());
}

#[test]
fn partition_ends_no_new_lease_in_a_cluster() {
    assert_keeps_covered_leases(&Servers::cluster());
}

/// The replica has received the sign-off, but not the entry that follows it.
#[test]
fn entry_from_before_a_sign_off_covers_no_lease() {
    let servers = Servers::address();
    let network = Network::default();
    let backend = network.connect(&servers);
    let [_, replica] = servers.primaries();

    let report = block_on(registered_locker(&backend, "first").shutdown(SECOND * 5));
    assert!(report.is_clean(), "{report:?}");
    until("the replica has the sign-off", || registered_count(replica) == 0);
    replica.pause();

    let guard = block_on(Locker::new(backend).acquire("k")).unwrap();
    network.partition();
    assert_eq!(guard.loss(), Some(Loss::Unconfirmed));
}
