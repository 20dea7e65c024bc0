//! Tests `health` while neither the Sentinels nor a replica can confirm the primary.

use std::pin::pin;

use leasehold::{Error, ErrorKind, timeout_at};

use super::*;
use crate::support::sentinels::{self, Sentinels};

fn is_unconfirmed(error: &Error) -> bool {
    error.kind() == ErrorKind::Unavailable && error.to_string().contains("may have been replaced")
}

/// Returns the primary, its paused Sentinels, and a process whose locks have begun to fail.
fn unconfirmed_primary() -> (RedisServer, Sentinels, Process) {
    let (primary, mut replica, sentinels) = sentinels::watched();
    let process = Process::start(RedisConfig::new(sentinels.url()));
    process.run(wait_out_quarantine(&process.backend));

    replica.kill();
    (0..3).for_each(|number| sentinels.pause(number));
    wait_until_locks_fail(&process, is_unconfirmed);
    (primary, sentinels, process)
}

fn wait_until_locks_fail(process: &Process, is_expected: impl Fn(&Error) -> bool) {
    until("locks fail", || {
        let deadline = process.backend.runtime().now() + SECOND * 3;
        let outcome = process.run(process.backend.acquire(&lease("k", 1), deadline));
        outcome.is_err_and(|error| is_expected(&error))
    });
}

/// On a busy machine, a check can time out instead, but none may succeed.
fn assert_health_fails(process: &Process, is_expected: impl Fn(&Error) -> bool) {
    until("health names the cause", || {
        is_expected(&process.run(process.backend.health()).unwrap_err())
    });
}

#[test]
fn health_fails_until_the_primary_is_confirmed_again() {
    let (_primary, sentinels, process) = unconfirmed_primary();

    assert_health_fails(&process, is_unconfirmed);

    (0..3).for_each(|number| sentinels.resume(number));
    until("health recovers without an acquire", || process.run(process.backend.health()).is_ok());
}

#[test]
fn health_fails_until_most_sentinels_name_a_promoted_server() {
    let (mut old, _next, sentinels) = sentinels::watched();
    let process = Process::start(RedisConfig::new(sentinels.url()));
    let is_unnamed = |error: &Error| error.to_string().contains("don't name it yet");

    (1..3).for_each(|number| sentinels.pause(number));
    sentinels.fail_over();
    old.kill();
    wait_until_locks_fail(&process, is_unnamed);
    assert_health_fails(&process, is_unnamed);

    (1..3).for_each(|number| sentinels.resume(number));
    until("health recovers without an acquire", || process.run(process.backend.health()).is_ok());
}

#[test]
fn health_returns_if_an_unconfirmed_primary_freezes() {
    let (primary, _sentinels, process) = unconfirmed_primary();
    let backend = &process.backend;

    let outcome = process.run(async {
        let mut health = pin!(backend.health());
        assert!(futures::poll!(&mut health).is_pending());
        // Responses arrive in order, so the server freezes between the probe and the heartbeat.
        backend.inspect(&key("k")).await.unwrap();
        primary.pause();

        let runtime = backend.runtime();
        timeout_at(runtime.clock(), runtime.now() + SECOND * 5, health).await
    });
    assert_eq!(outcome.expect("the check hangs").unwrap_err().kind(), ErrorKind::Unavailable);
}
