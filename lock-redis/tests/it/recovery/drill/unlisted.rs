//! Drills in which a server loses a lease that no manifest lists, while its holder is paused.

use leasehold::wrap::QuorumBackend;
use leasehold_redis::PlainRedis;

use super::*;

/// Longer than a failover and the reclaim of a manifest take.
const TTL: Duration = Duration::from_secs(20);

/// Asserts that the rival gets the key only after the guard has expired, and at most `limit` after
/// its request.
fn assert_outwaits(guard: &Guard, rival: &Locker, limit: Duration) {
    assert!(guard.remaining() > SECOND * 10, "the drill is too slow to show anything");
    let next = block_on(rival.lock(guard.key()).wait(limit + ALLOWANCE).acquire()).unwrap();
    assert!(!guard.is_valid(), "two holders");
    assert!(next.token() > guard.token());
}

/// Takes a lease while the holder is already registered, so that no heartbeat follows it.
fn take_unlisted(paused: &Process, holder: &Locker, [first, key]: &[String; 2]) -> [Guard; 2] {
    [first, key].map(|key| paused.run(holder.lock(key).ttl(TTL).acquire()).unwrap())
}

/// The holder's entry lasts for its TTL and this margin. A witness may have read the registry one
/// heartbeat before that entry was published, and the server's uptime is in whole seconds.
fn assert_waits_for_unlisted_lease(mut servers: Servers, margin: Duration) {
    let rival = Locker::new(block_on(servers.config().connect()).unwrap());
    let paused = Process::start(servers.config());
    let holder = Locker::new((*paused.backend).clone());

    servers.prepare_failover();
    servers.disconnect_replica();
    let [_first, guard] = take_unlisted(&paused, &holder, &servers.keys());
    servers.fail_over();

    // The rival can take one heartbeat to notice the new primary.
    assert_outwaits(&guard, &rival, TTL + margin + SECOND * (4 + 3));
}

#[test]
fn single_server_waits_for_an_unlisted_lease() {
    assert_waits_for_unlisted_lease(Servers::single(), SECOND * 5);
}

#[test]
fn cluster_waits_for_an_unlisted_lease() {
    assert_waits_for_unlisted_lease(Servers::cluster(), SECOND * 12);
}

#[test]
fn sentinel_setup_waits_for_an_unlisted_lease() {
    assert_waits_for_unlisted_lease(Servers::sentinels(), SECOND * 12);
}

#[test]
fn single_address_setup_waits_for_an_unlisted_lease() {
    assert_waits_for_unlisted_lease(Servers::address(), SECOND * 12);
}

#[test]
fn flushed_server_waits_for_an_unlisted_plain_key() {
    let server = RedisServer::start();
    let rival = Locker::new(block_on(PlainRedis::connect(config(&server))).unwrap());
    let paused = Process::start(config(&server));
    let on_its_executor = config(&server).runtime(leasehold::Runtime::tokio());
    let holder = Locker::new(paused.run(PlainRedis::connect(on_its_executor)).unwrap());

    let [_first, guard] = take_unlisted(&paused, &holder, &["a", "b"].map(String::from));
    server.command(&["FLUSHALL"]);
    assert_outwaits(&guard, &rival, TTL + SECOND * (5 + 4));
}

#[test]
fn quorum_waits_for_an_unlisted_lease() {
    let mut servers = [(); 3].map(|()| RedisServer::start());
    let nodes = servers.each_ref().map(|server| block_on(config(server).connect()).unwrap());
    let rival = Locker::new(QuorumBackend::new(nodes).unwrap());
    let paused = Process::start(config(&servers[0]));
    let nodes = servers.each_ref().map(|server| {
        paused.run(config(server).runtime(leasehold::Runtime::tokio()).connect()).unwrap()
    });
    let holder = Locker::new(QuorumBackend::new(nodes).unwrap());

    let [_first, guard] = take_unlisted(&paused, &holder, &["a", "b"].map(String::from));
    servers.iter_mut().for_each(RedisServer::restart_empty);
    assert_outwaits(&guard, &rival, TTL + SECOND * (5 + 4));
}

/// No other process has seen the holder, and its entry in the snapshot has expired.
#[test]
fn old_snapshot_protects_a_lone_holder() {
    let mut server = RedisServer::start();
    let paused = Process::start(config(&server));
    let holder = Locker::new((*paused.backend).clone());
    let guard = paused.run(holder.lock("k").ttl(TTL).keep_alive().acquire()).unwrap();
    server.command(&["SAVE"]);

    paused.run_for(TTL + SECOND * 7);
    server.start_again();
    let rival = Locker::new(block_on(config(&server).connect()).unwrap());
    assert_outwaits(&guard, &rival, TTL + SECOND * 5);
}

/// A changed setting makes the rival join the epoch again, with its copy of the registry.
#[test]
fn joining_again_does_not_shorten_the_wait_for_an_old_snapshot() {
    let mut server = RedisServer::start();
    let paused = Process::start(config(&server));
    let holder = Locker::new((*paused.backend).clone());
    let guard = paused.run(holder.lock("k").ttl(TTL).keep_alive().acquire()).unwrap();
    server.command(&["SAVE"]);

    paused.run_for(TTL + SECOND);
    server.start_again();
    let rival = Locker::new(block_on(config(&server).connect()).unwrap());
    let (refused, took) = block_on(timed(rival.lock("k").wait(SECOND * 10).acquire()));
    assert!(refused.is_err() && took > SECOND * 9, "{refused:?} after {took:?}");

    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    server.command(&["CONFIG", "SET", "maxmemory", "100mb"]);
    let _next = block_on(rival.lock("k").wait(TTL + ALLOWANCE).acquire()).unwrap();
    assert!(!guard.is_valid(), "two holders");
}

/// Nobody is partitioned, and no connection ends.
#[test]
fn holder_follows_the_address_while_the_old_primary_serves() {
    let servers = Servers::address();
    let Servers::Address([_, next], address) = &servers else { unreachable!() };
    let holder = Locker::new(block_on(servers.config().connect()).unwrap());
    let guard = block_on(holder.lock("k").ttl(TTL).keep_alive().acquire()).unwrap();

    servers.prepare_failover();
    address.point_to(next);

    // The holder dials the address after each heartbeat, and moves once the rival has begun an
    // epoch.
    let rival = Locker::new(block_on(servers.config().connect()).unwrap());
    let _free = block_on(rival.lock("free").wait(SECOND * 3 + ALLOWANCE).acquire()).unwrap();
    assert!(block_on(rival.try_acquire("k")).unwrap().is_none());

    block_on(guard.finish()).unwrap();
    assert!(block_on(rival.try_acquire("k")).unwrap().is_some());
}
