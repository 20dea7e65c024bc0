//! Tests that a process signs off when it exits, even though it never drops its locker.

use std::{env, mem, sync::LazyLock};

use futures::executor::block_on;
use leasehold::Locker;
use leasehold_redis::RedisConfig;
use leasehold_test_servers::RedisServer;

use crate::support::assert_passes_in_subprocess;

const URL: &str = "LEASEHOLD_TEST_STATIC_URL";

static LOCKER: LazyLock<Locker> =
    LazyLock::new(|| Locker::new(RedisConfig::new(env::var(URL).unwrap()).connect_lazy().unwrap()));

/// Runs `program` in a subprocess, and asserts how many entries it leaves in the registry.
fn assert_leaves_entries(expected: i64, program: impl FnOnce()) {
    if env::var_os(URL).is_some() {
        return program();
    }

    let server = RedisServer::start();
    // With a replica, a process stays registered between its locks.
    let _replica = RedisServer::replica_of(&server);
    assert_passes_in_subprocess(&[(URL, &server.url())]);
    assert!(server.calls("zadd") > 0);
    assert_eq!(server.command(&["ZCARD", "lh:here"]).int(), expected);
}

#[test]
fn static_locker_signs_off_at_exit() {
    assert_leaves_entries(0, || drop(block_on(LOCKER.acquire("k")).unwrap()));
}

#[test]
fn static_locker_signs_off_after_use_on_worker_threads() {
    assert_leaves_entries(0, || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let work = runtime.spawn(async { LOCKER.acquire("k").await?.finish().await });
        block_on(work).unwrap().unwrap();
    });
}

#[test]
fn static_locker_stays_registered_while_a_guard_is_live() {
    assert_leaves_entries(1, || mem::forget(block_on(LOCKER.acquire("k")).unwrap()));
}
