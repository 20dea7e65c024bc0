//! Tests that `connect` waits out a quarantine of up to 5 s, so that the first request succeeds.

use futures::executor::block_on;
use leasehold::Locker;

use super::*;

fn connect(server: &RedisServer) -> Locker {
    Locker::new(block_on(RedisBackend::connect(server.url())).unwrap())
}

#[test]
fn first_try_acquire_succeeds_after_a_flush_with_a_live_holder() {
    let server = RedisServer::start();
    let holder = connect(&server);
    let _guard = block_on(holder.acquire("held")).unwrap();

    // The holder prolongs the quarantine that the new process has begun.
    server.command(&["FLUSHDB"]);
    assert!(block_on(connect(&server).try_acquire("free")).unwrap().is_some());
}

#[test]
fn first_try_acquire_succeeds_after_restart_with_an_absent_holder() {
    let mut server = RedisServer::start();
    let absent = Process::start(config(&server));
    let holder = Locker::new((*absent.backend).clone());
    let _guard = absent.run(holder.acquire("held")).unwrap();
    // Let the holder publish its manifest.
    absent.run_for(SECOND);

    server.restart_with_data();
    let newcomer = connect(&server);
    assert!(block_on(newcomer.try_acquire("free")).unwrap().is_some());
    assert!(block_on(newcomer.try_acquire("held")).unwrap().is_none());
}
