//! Partitions that outlast every margin, with processes that start during them.
//!
//! With Sentinels, each side logs in as a user of its own, whom the other side then allows nothing.

use leasehold::{Extension, HandoverBackend as _, Resume, ResumeRequest, TryAcquire};
use leasehold_redis::{Credentials, PlainRedis};

use super::*;
use crate::{
    recovery::failover::{Address, hang_up},
    support::{
        cluster::Cluster,
        sentinels::{NAME, Sentinels},
        server::until,
        shared,
    },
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
fn sentinel_partition_of_the_primary() {
    sentinels_partition(0);
}

#[test]
fn sentinel_partition_of_the_primary_with_a_replica() {
    sentinels_partition(1);
}

/// Its epoch began later than that of the next primary, and the only Sentinel that the process
/// asks is the last to learn of the failover.
#[test]
fn an_old_primary_that_restarts_during_its_failover_keeps_nobody_from_the_next() {
    let mut zones = Zones::start(0);
    let process = Locker::new(block_on(at(zones.sentinels.url_of(0..1)).connect()).unwrap());
    let guard = block_on(process.lock("kept").ttl(SECOND * 60).keep_alive()).unwrap();
    zones.split();
    let _first = block_on(at(zones.sentinels.url_of(1..3)).connect()).unwrap();
    zones.near[0].restart_empty();
    until("it has met the old primary", || {
        zones.near[0].command(&["EXISTS", "lh:life"]).int() == 1
    });

    zones.sentinels.command(0, &["ACL", "SETUSER", "default", "+publish"]);
    until("all Sentinels agree", || zones.sentinels.all_name(&port(&zones.far)));
    let began = process.runtime().now();
    until("it is at the next primary", || {
        zones.far.command(&["EXISTS", "lh:{kept}"]).int() == 1
            && block_on(process.try_acquire("free")).is_ok_and(|guard| guard.is_some())
            && zones.far.command(&["GET", "lh:life"]).text().ends_with(" 0")
    });
    let took = process.runtime().now().since(began);
    assert!(took < SECOND * 6, "{took:?}");
    block_on(guard.finish()).unwrap();
}

/// The primary keeps its replica. All other nodes stand still, which it can't tell from a
/// partition.
#[test]
fn cluster_partition_of_a_primary_with_its_replica() {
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

fn both_kinds(config: RedisConfig) -> [Box<dyn LockBackend>; 2] {
    let plain = block_on(PlainRedis::connect(config.clone())).unwrap();
    [Box::new(block_on(config.connect()).unwrap()), Box::new(plain)]
}

/// No caller may have that grant. But this one is blocked, so the grant is restated before it is
/// judged, and its token is the greater one.
#[test]
fn a_grant_of_an_old_primary_ends_no_lease_of_the_next() {
    let zones = Zones::start(0);
    let near = both_kinds(zones.near_config());
    zones.split();
    let far = both_kinds(at(zones.sentinels.url_of(1..3)));
    let (held, stale) = (lease("k", 60), lease("k", 60));
    for far in &far {
        let acquired = block_on(far.acquire(&held, far.runtime().now() + SECOND * 40)).unwrap();
        assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
    }
    let mut blocked = near.each_ref().map(|near| near.try_acquire(&stale));
    for (near, trying) in near.iter().zip(&mut blocked) {
        until("the old primary has granted it", || {
            assert!(futures::FutureExt::now_or_never(&mut *trying).is_none());
            block_on(near.inspect(stale.key())).unwrap().is_locked()
        });
    }
    for number in [1, 2] {
        zones.sentinels.command(number, &["ACL", "SETUSER", "near", "+@all"]);
    }
    for near in &near {
        until("it uses the next primary", || is_granted(&**near, "free"));
    }
    let extend = |far: &dyn LockBackend| block_on(far.extend(held.key(), held.id(), held.ttl()));
    assert_eq!(far.map(|far| extend(&*far).unwrap()), [Extension::Extended; 2]);
    for trying in blocked {
        assert!(!matches!(block_on(trying), Ok(TryAcquire::Granted(_))));
    }
}

/// As above. This grant would end no lease, but stand beside it.
#[test]
fn a_permit_of_an_old_primary_exceeds_no_limit_on_the_next() {
    let zones = Zones::start(0);
    let near = zones.near_process();
    zones.split();
    let far = block_on(at(zones.sentinels.url_of(1..3)).connect()).unwrap();
    let [held, stale] = [(); 2].map(|()| shared("k", 2, 3));
    let acquired = block_on(far.acquire(&held, far.runtime().now() + SECOND * 40)).unwrap();
    assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
    let mut trying = near.try_acquire(&stale);
    until("the old primary has granted it", || {
        assert!(futures::FutureExt::now_or_never(&mut trying).is_none());
        block_on(near.inspect(stale.key())).unwrap().is_locked()
    });
    for number in [1, 2] {
        zones.sentinels.command(number, &["ACL", "SETUSER", "near", "+@all"]);
    }
    until("it uses the next primary", || is_granted(&near, "free"));
    let tried = block_on(trying);
    assert!(!matches!(tried, Ok(TryAcquire::Granted(_))), "{tried:?}");
    assert_eq!(block_on(far.inspect(held.key())).unwrap().leases.len(), 1);
}

/// As above, where the lease on the next primary comes from a handover.
#[test]
fn a_grant_of_an_old_primary_ends_no_lease_that_was_resumed_on_the_next() {
    let zones = Zones::start(0);
    let (near, detached) = (zones.near_process(), lease("k", 60));
    block_on(granted(&near, &detached));
    let extension = block_on(near.detach(detached.key(), detached.id(), detached.ttl()));
    assert_eq!(extension.unwrap(), Extension::Extended);
    until("the replica has it", || zones.far.command(&["EXISTS", "lh:{k}"]).int() == 1);
    let stale = zones.near_process();
    drop(near);
    zones.split();
    let far = block_on(at(zones.sentinels.url_of(1..3)).connect()).unwrap();
    block_on(opens(&far));
    let [held, again] =
        [(); 2].map(|()| ResumeRequest::new(detached.id(), lease("k", 60)).unwrap());
    let Resume::Granted(grant) = block_on(far.resume(&held)).unwrap() else { panic!("lost") };
    let mut resuming = stale.resume(&again);
    until("the old primary has granted it", || {
        assert!(futures::FutureExt::now_or_never(&mut resuming).is_none());
        block_on(stale.inspect(detached.key())).unwrap().leases[0].token > grant.token
    });
    for number in [1, 2] {
        zones.sentinels.command(number, &["ACL", "SETUSER", "near", "+@all"]);
    }
    until("it uses the next primary", || is_granted(&stale, "also free"));
    let extended = block_on(far.extend(detached.key(), held.to().id(), detached.ttl()));
    assert_eq!(extended.unwrap(), Extension::Extended);
    assert!(!matches!(block_on(resuming), Ok(Resume::Granted(_))));
}

/// What a caller does that has not read its answer.
#[derive(Clone, Copy)]
enum Caller {
    IsBlocked,
    GivesUp,
    /// It asks again under the same id, and is blocked then.
    Repeats,
}

/// The lease is from before the failover, and its renewals go to the next primary. The old one
/// grants its key to this caller.
fn outlives_a_grant_without_a_vouch(caller: Caller) {
    let zones = Zones::start(0);
    let near = both_kinds(zones.near_config());
    let far = both_kinds(at(zones.sentinels.url_of(1..3)));
    let (held, stale) = (lease("k", 60), lease("k", 50));
    let again = AcquireRequest::new(stale.key().clone(), stale.id(), held.ttl());
    for far in &far {
        block_on(granted(&**far, &held));
    }
    zones.split();
    // By then the last vouch for the old one has run out.
    for (far, name) in far.iter().zip(["lh:{free}", "free"]) {
        until("the next primary grants", || {
            is_granted(&**far, "free") && zones.far.command(&["EXISTS", name]).int() == 1
        });
    }
    // Does at once what the end of the ttl does there.
    zones.near[0].command(&["DEL", "lh:{k}", "k"]);
    let mut blocked = Vec::new();
    for near in &near {
        let mut trying = near.try_acquire(&stale);
        until("the old primary has granted it", || {
            assert!(futures::FutureExt::now_or_never(&mut trying).is_none());
            block_on(near.inspect(stale.key())).unwrap().is_locked()
        });
        match caller {
            Caller::IsBlocked => blocked.push(trying),
            Caller::GivesUp => {
                drop(trying);
                block_on(near.release(stale.key(), stale.id())).unwrap();
            }
            Caller::Repeats => {
                trying = near.try_acquire(&again);
                until("the old primary has granted it again", || {
                    assert!(futures::FutureExt::now_or_never(&mut trying).is_none());
                    let state = block_on(near.inspect(stale.key())).unwrap();
                    state.leases.iter().any(|it| it.remaining > stale.ttl().get() + SECOND)
                });
                blocked.push(trying);
            }
        }
    }
    for number in [1, 2] {
        zones.sentinels.command(number, &["ACL", "SETUSER", "near", "+@all"]);
    }
    for near in &near {
        until("it uses the next primary", || is_granted(&**near, "also free"));
    }
    // Releases are restated with a heartbeat.
    block_on(near[0].runtime().sleep(SECOND * 4));
    let extend = |far: &dyn LockBackend| block_on(far.extend(held.key(), held.id(), held.ttl()));
    assert_eq!(far.map(|far| extend(&*far).unwrap()), [Extension::Extended; 2]);
    for trying in blocked {
        assert!(!matches!(block_on(trying), Ok(TryAcquire::Granted(_))));
    }
}

#[test]
fn a_grant_without_a_vouch_ends_no_lease_from_before_the_failover() {
    outlives_a_grant_without_a_vouch(Caller::IsBlocked);
}

#[test]
fn the_release_of_a_grant_without_a_vouch_ends_no_lease_from_before_the_failover() {
    outlives_a_grant_without_a_vouch(Caller::GivesUp);
}

#[test]
fn a_repeated_grant_without_a_vouch_ends_no_lease_from_before_the_failover() {
    outlives_a_grant_without_a_vouch(Caller::Repeats);
}

/// The request is sent while the old primary has its vouch, and executed after the failover.
#[test]
fn a_delayed_grant_ends_no_lease_from_before_the_failover() {
    let zones = Zones::start(0);
    let patient = zones.near_config().response_timeout(SECOND * 60).tombstone_ttl(SECOND * 120);
    let near = block_on(patient.connect()).unwrap();
    let far = block_on(at(zones.sentinels.url_of(1..3)).connect()).unwrap();
    let (held, stale) = (lease("k", 60), lease("k", 60));
    block_on(granted(&far, &held));
    // Without a locker, the next primary would wait for it as long as its lease lasts.
    let locker = Locker::new(near.clone());
    let _first = block_on(locker.acquire("first")).unwrap();
    // Does at once what the end of the ttl does there.
    zones.near[0].command(&["DEL", "lh:{k}"]);
    zones.near[0].command(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    let mut trying = near.try_acquire(&stale);
    until("it is sent", || {
        assert!(futures::FutureExt::now_or_never(&mut trying).is_none());
        zones.near[0].info("clients", "blocked_clients").is_some_and(|count| count != "0")
    });
    zones.split();
    until("the next primary grants", || {
        is_granted(&far, "free") && zones.far.command(&["EXISTS", "lh:{free}"]).int() == 1
    });
    zones.near[0].command(&["CLIENT", "UNPAUSE"]);
    until("the old primary has granted it", || {
        block_on(near.inspect(stale.key())).unwrap().is_locked()
    });
    for number in [1, 2] {
        zones.sentinels.command(number, &["ACL", "SETUSER", "near", "+@all"]);
    }
    until("it uses the next primary", || is_granted(&near, "also free"));
    let extended = block_on(far.extend(held.key(), held.id(), held.ttl()));
    assert_eq!(extended.unwrap(), Extension::Extended);
    assert!(!matches!(block_on(trying), Ok(TryAcquire::Granted(_))));
}

/// The process that has the grant stands still, and another one reads its note on the old primary.
#[test]
fn no_witness_restates_a_grant_without_a_vouch() {
    let zones = Zones::start(0);
    let far = block_on(at(zones.sentinels.url_of(1..3)).connect()).unwrap();
    let held = lease("k", 60);
    block_on(granted(&far, &held));
    zones.split();
    until("the next primary grants", || {
        is_granted(&far, "free") && zones.far.command(&["EXISTS", "lh:{free}"]).int() == 1
    });
    // Does at once what the end of the ttl does there.
    zones.near[0].command(&["DEL", "lh:{k}"]);
    let near = Process::start(zones.near_config());
    let locker = Locker::new(std::sync::Arc::clone(&near.backend));
    let mut blocked = Box::pin(locker.lock("k").ttl(SECOND * 60).acquire());
    until("the old primary has granted it", || {
        assert!(near.run(async { futures::poll!(&mut blocked) }).is_pending());
        near.live(SECOND / 2);
        zones.near[0].command(&["EXISTS", "lh:{k}"]).int() == 1
    });
    // The note is written, and then read, within a heartbeat.
    near.live(SECOND * 4);
    let witness = zones.near_process();
    block_on(pass(&witness, SECOND * 4));
    for number in [1, 2] {
        zones.sentinels.command(number, &["ACL", "SETUSER", "near", "+@all"]);
    }
    until("it uses the next primary", || is_granted(&witness, "also free"));
    let extended = block_on(far.extend(held.key(), held.id(), held.ttl()));
    assert_eq!(extended.unwrap(), Extension::Extended);
}

/// The replica hangs, so the vouch comes from the Sentinels, after the roll call for the grant.
#[test]
fn a_long_lease_that_needs_a_new_vouch_is_noted_before_it_is_returned() {
    let zones = Zones::start(0);
    let process = Process::start(zones.near_config());
    let locker = Locker::new(std::sync::Arc::clone(&process.backend));
    process.run(async { locker.acquire("first").await.unwrap().finish().await.unwrap() });
    let allow = |commands| {
        for number in [1, 2] {
            zones.sentinels.command(number, &["ACL", "SETUSER", "near", commands]);
        }
    };
    zones.far.pause();
    allow("-@all");
    process.live(SECOND * 4);
    allow("+@all");
    let _long = process.run(locker.lock("long").ttl(SECOND * 100).acquire()).unwrap();
    let notes = zones.near[0].command(&["HVALS", "lh:notes"]).list();
    assert!(notes.into_iter().any(|piece| piece.text().contains("lh:{long}")));
}

/// There all its grants count, so they are restated. Their tokens are the greater ones.
#[test]
fn behind_one_address_an_old_primary_takes_nothing_from_holders_on_the_next() {
    let old = RedisServer::start();
    let (new, address) = (RedisServer::replica_of(&old), Address::of(&old));
    let config = |url| at(url).quarantine_margin(SECOND * 5);
    let connect = |url| block_on(config(url).connect()).unwrap();
    let (giver, detached) = (connect(address.url()), lease("handed over", 60));
    // Without a locker, the next primary would wait for it as long as the lease lasts.
    let locker = Locker::new(giver.clone());
    block_on(async { locker.acquire("first").await.unwrap().finish().await.unwrap() });
    block_on(granted(&giver, &detached));
    let extension = block_on(giver.detach(detached.key(), detached.id(), detached.ttl()));
    assert_eq!(extension.unwrap(), Extension::Extended);
    old.command(&["WAIT", "1", "5000"]);
    new.command(&["REPLICAOF", "NO", "ONE"]);

    let [far, near] = [new.url(), address.url()].map(|url| {
        let records = connect(url.clone());
        block_on(opens(&records));
        let plain = block_on(PlainRedis::connect(config(url))).unwrap();
        let resume = ResumeRequest::new(detached.id(), lease("handed over", 60)).unwrap();
        assert!(matches!(block_on(records.resume(&resume)).unwrap(), Resume::Granted(_)));
        let resumed = AcquireRequest::new(detached.key().clone(), resume.to().id(), detached.ttl());
        let mut all: Vec<(Box<dyn LockBackend>, _)> = vec![
            (Box::new(records.clone()), lease("k", 60)),
            (Box::new(records.clone()), shared("permits", 2, 3)),
            (Box::new(plain), lease("k", 60)),
        ];
        for (backend, request) in &all {
            block_on(granted(&**backend, request));
        }
        all.push((Box::new(records), resumed));
        all
    });
    address.lead_to(&new);
    hang_up(&old);
    for (side, expected) in [(near, Extension::Lost), (far, Extension::Extended)] {
        for (backend, request) in &side {
            let extended = block_on(backend.extend(request.key(), request.id(), request.ttl()));
            assert_eq!(extended.unwrap(), expected, "{}", request.key());
        }
    }
}
