//! Tests that a process ends its claims and signs off when it exits, even without a drop.

use std::{env, mem, sync::LazyLock, thread};

use futures::executor::block_on;
use leasehold::Locker;
use leasehold_redis::RedisConfig;
use leasehold_test_servers::{PostgresServer, RedisServer};

use super::connect_blocking;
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

/// Runs `program` on a thread with this name in a subprocess, on each backend. Asserts
/// whether its claim on `k` has ended with that thread.
fn assert_ends_claim(has_ended: bool, thread_name: &str, program: fn(&str)) {
    if let Ok(url) = env::var(URL) {
        let thread = thread::Builder::new().name(thread_name.to_owned());
        return thread.spawn(move || program(&url)).unwrap().join().unwrap();
    }

    let redis = RedisServer::start();
    let postgres = PostgresServer::start();
    for url in [redis.url(), postgres.url()] {
        assert_passes_in_subprocess(&[(URL, &url)]);
        if url.starts_with("redis") {
            assert_eq!(redis.command(&["ZCARD", "lh:here"]).int(), i64::from(!has_ended));
        }
        assert_eq!(block_on(connect_blocking(&url).election("k").claim()).unwrap(), has_ended);
    }
}

fn claim_on_temporaries(url: &str) {
    assert!(block_on(connect_blocking(url).election("k").claim()).unwrap());
    assert!(!block_on(connect_blocking(url).election("k").claim()).unwrap());
}

#[test]
fn claim_on_temporaries_ends_with_the_main_thread() {
    assert_ends_claim(true, "main", claim_on_temporaries);
}

#[test]
fn claim_that_is_never_dropped_ends_with_the_main_thread() {
    assert_ends_claim(true, "main", |url| {
        let election = connect_blocking(url).election("k");
        assert!(block_on(election.claim()).unwrap());
        mem::forget(election);
    });
}

/// The process may go on as the owner, although no thread of it uses a locker any more.
#[test]
fn claim_outlasts_any_other_thread() {
    assert_ends_claim(false, "worker", claim_on_temporaries);
}
