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
