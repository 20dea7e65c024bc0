//! Drills in which no holder is absent, so the quarantine must be as short as on a new server.

use super::*;

/// Takes and releases locks often enough to stay registered.
fn connect_and_work(config: RedisConfig, key: &str) -> Locker {
    let locker = Locker::new(block_on(config.connect()).unwrap());
    for _ in 0..3 {
        block_on(block_on(locker.acquire(key)).unwrap().finish()).unwrap();
    }
    locker
}

/// Returns how long after the start of its epoch the server granted a free key to a new process.
fn measure_pause(servers: &Servers, key: &str) -> Duration {
    let newcomer = Locker::new(block_on(servers.config().connect()).unwrap());
    let guard = block_on(newcomer.lock(key).wait(SECOND * 60).acquire()).unwrap();
    // A token is the server's time of the grant.
    Duration::from_micros(guard.token().get() - servers.epoch_began())
}

/// The primary crashes while one process holds a lease, one is busy, and one has just left. The
/// successor has missed that departure.
fn assert_short_pause(mut servers: Servers, limit: Duration) {
    let [held, busy, left, free] = servers.keys();
    let holder = Locker::new(block_on(servers.config().connect()).unwrap());
    let guard = block_on(holder.acquire(held)).unwrap();
    let _busy = connect_and_work(servers.config(), &busy);
    let leaving = connect_and_work(servers.config(), &left);

    servers.prepare_failover();
    servers.disconnect_replica();
    assert!(block_on(leaving.shutdown(SECOND)).is_clean());
    drop(leaving);
    // Redis writes the response to a sign-off before its message to the other processes.
    servers.primaries()[0].command(&["PING"]);
    servers.fail_over();

    let pause = measure_pause(&servers, &free);
    assert!(pause <= limit + ALLOWANCE, "{pause:?}");
    block_on(guard.finish()).unwrap();
}

#[test]
fn restart_without_absent_holders_pauses_for_2_s() {
    assert_short_pause(Servers::single(), SECOND * 2);
}

/// A process that holds nothing can take one heartbeat to notice the failover.
#[test]
fn cluster_failover_without_absent_holders_pauses_for_3_s() {
    assert_short_pause(Servers::cluster(), SECOND * 3);
}

#[test]
fn sentinel_failover_without_absent_holders_pauses_for_4_s() {
    assert_short_pause(Servers::sentinels(), SECOND * 4);
}

#[test]
fn address_failover_without_absent_holders_pauses_for_2_s() {
    assert_short_pause(Servers::address(), SECOND * 2);
}

/// No process is connected during the failover, and the last one has only dropped its locker.
#[test]
fn first_cron_job_after_a_failover_waits_for_2_s() {
    let mut servers = Servers::address();
    drop(connect_and_work(servers.config(), "job"));
    servers.prepare_failover();
    servers.fail_over();

    let pause = measure_pause(&servers, "job");
    assert!(pause <= SECOND * 2 + ALLOWANCE, "{pause:?}");
}

#[test]
fn restart_of_everything_after_a_shutdown_pauses_for_2_s() {
    let mut server = RedisServer::start();
    let service = connect_and_work(config(&server), "k");
    block_on(block_on(service.lock("hold").min_hold(SECOND * 3_600)).unwrap().finish()).unwrap();
    assert!(block_on(service.shutdown(SECOND)).is_clean());
    drop(service);
    server.restart_with_data();

    let pause = measure_pause(&Servers::Single(server), "k");
    assert!(pause <= SECOND * 2 + ALLOWANCE, "{pause:?}");
}

/// Each database has a holder. Neither may await the holder of the other.
#[test]
fn two_databases_with_one_prefix_recover_separately() {
    let mut server = RedisServer::start();
    let lockers = [0, 1].map(|database| {
        Locker::new(
            block_on(defaults(format!("{}?db={database}", server.url())).connect()).unwrap(),
        )
    });
    let guards = lockers.each_ref().map(|locker| block_on(locker.acquire("k")).unwrap());
    let assert_all_grant_within = |limit| {
        for locker in &lockers {
            block_on(block_on(locker.lock("free").wait(limit + ALLOWANCE)).unwrap().finish())
                .unwrap();
        }
    };

    server.restart_empty();
    assert_all_grant_within(SECOND * 2);

    server.command(&["FLUSHALL"]);
    assert_all_grant_within(SECOND * 4);
    for guard in guards {
        block_on(guard.finish()).unwrap();
    }
}
