//! Partitions that outlast every margin, with processes that start during them.
//!
//! With Sentinels, each side logs in as a user of its own, whom the other side then allows nothing.

mod moved_grants;
mod silent_sentinels;

use leasehold_redis::Credentials;

use super::*;
use crate::support::{
    cluster::Cluster,
    sentinels::{NAME, Sentinels},
    server::until,
};

/// Longer than the `quarantine_margin`, and than any quarantine.
const LONG: Duration = Duration::from_secs(18);

const USERS: [&str; 14] = [
    "--user", "near", "on", ">near", "~*", "&*", "+@all", //
    "--user", "far", "on", ">far", "~*", "&*", "+@all",
];

/// The near side has the primary, the first Sentinel, and perhaps a replica. The far side has a
/// replica and two Sentinels.
struct Zones {
    /// The primary first.
    near: Vec<RedisServer>,
    far: RedisServer,
    sentinels: Sentinels,
}

fn port(server: &RedisServer) -> String {
    server.command(&["CONFIG", "GET", "port"]).list().remove(1).text()
}

impl Zones {
    fn start(near_replicas: usize) -> Self {
        let own = crate::support::server::free_port().to_string();
        let options = ["--port", &own, "--repl-diskless-sync-delay", "0"];
        let primary = RedisServer::start_with(&[&options[..], &USERS].concat());
        let replica = |side: &str| {
            let its = crate::support::server::free_port().to_string();
            let options = ["--port", &its, "--replicaof", "127.0.0.1", &own];
            let login = ["--masteruser", side, "--masterauth", side];
            let replica = RedisServer::start_with(&[&options[..], &login, &USERS].concat());
            until("the replica has caught up", || {
                replica.info("replication", "master_link_status").is_some_and(|it| it == "up")
            });
            replica
        };
        let far = replica("far");
        let near: Vec<_> = (0..near_replicas).map(|_| replica("near")).collect();
        let sentinels = Sentinels::watch(own.parse().unwrap(), 1 + near_replicas);
        for (number, side) in ["near", "far", "far"].into_iter().enumerate() {
            sentinels
                .command(number, &["SENTINEL", "SET", NAME, "auth-pass", side, "auth-user", side]);
            sentinels.command(number, &[&["ACL", "SETUSER"], &USERS[1..7]].concat());
        }
        Self { near: [primary].into_iter().chain(near).collect(), far, sentinels }
    }

    fn near_config(&self) -> RedisConfig {
        at(self.sentinels.url()).sentinel_login(Credentials::new("near", "near"))
    }

    fn near_process(&self) -> RedisBackend {
        block_on(self.near_config().connect()).unwrap()
    }

    /// Returns when the far side has promoted its replica.
    fn split(&self) {
        // The near Sentinel learns nothing of the others.
        self.sentinels.command(0, &["ACL", "SETUSER", "default", "-publish"]);
        let near = self.near.iter().map(|server| (server, "far"));
        for (server, other) in near.chain([(&self.far, "near")]) {
            server.command(&["ACL", "SETUSER", other, "-@all"]);
            server.command(&["CLIENT", "KILL", "USER", other]);
        }
        for number in [1, 2] {
            self.sentinels.command(number, &["ACL", "SETUSER", "near", "-@all"]);
            self.sentinels
                .command(number, &["SENTINEL", "SET", NAME, "down-after-milliseconds", "1500"]);
        }
        let next = port(&self.far);
        until("the far side has a primary", || {
            [1, 2].into_iter().all(|number| self.sentinels.port_at(number).to_string() == next)
        });
    }
}

fn is_granted(backend: &dyn LockBackend, name: &str) -> bool {
    matches!(block_on(backend.try_acquire(&lease(name, 1))), Ok(TryAcquire::Granted(_)))
}

/// For longer than every margin, neither a running process nor a new one gets one of these keys.
fn grants_nothing(running: &RedisBackend, start: impl Fn() -> Option<RedisBackend>, key: &str) {
    let began = running.runtime().now();
    while running.runtime().now().since(began) < LONG {
        let after = running.runtime().now().since(began);
        assert!(!is_granted(running, key), "granted after {after:?}");
        assert!(start().is_none_or(|new| !is_granted(&new, key)), "a new one after {after:?}");
        block_on(pass(running, SECOND / 2));
    }
}

fn sentinels_partition(near_replicas: usize) {
    let zones = Zones::start(near_replicas);
    let running = zones.near_process();
    // Without a locker no holder would be notified, and the far side would wait for the margin.
    let near = Locker::new(running.clone());
    let _before = block_on(near.acquire("before")).unwrap();
    zones.split();
    let far = Locker::new(block_on(at(zones.sentinels.url_of(1..3)).connect()).unwrap());
    let guard = block_on(far.lock("job").wait(SECOND * 10).keep_alive()).unwrap();
    grants_nothing(&running, || Some(zones.near_process()), "job");
    assert_eq!(zones.near[0].info("replication", "role").unwrap(), "master");
    block_on(guard.finish()).expect("the larger side has lost its lease");

    for number in [1, 2] {
        zones.sentinels.command(number, &[&["ACL", "SETUSER"], &USERS[1..7]].concat());
    }
    assert!(block_on(opens(&running)) < SECOND * 3 + ALLOWANCE);
}

#[test]
fn with_sentinels_no_key_has_two_holders_when_the_primary_is_cut_off() {
    sentinels_partition(0);
}

/// The primary keeps its replica. All other nodes stand still, which it can't tell from a
/// partition.
#[test]
fn in_a_cluster_no_grant_counts_of_a_primary_that_is_cut_off_with_its_replica() {
    let cluster = Cluster::start(3, true);
    let mut keys = (0..).map(|number| format!("key-{number}"));
    let key = keys.find(|key| cluster.owner(cluster.slot(key)) == 0).unwrap();
    let config = || at(cluster.nodes[0].url()).connection_timeout(SECOND).response_timeout(SECOND);
    let running = block_on(config().connect()).unwrap();
    assert!(is_granted(&running, &key));
    cluster.nodes[0].server.command(&["CONFIG", "SET", "cluster-node-timeout", "1000"]);
    let others = [1, 2, 4, 5].map(|node| &cluster.nodes[node].server);
    others.iter().for_each(|server| server.pause());
    block_on(pass(&running, SECOND * 3));
    grants_nothing(&running, || block_on(config().connect()).ok(), &key);
    others.iter().for_each(|server| server.resume());
    until("locks go on", || is_granted(&running, &key));
}
