//! Tests the tokens of a key whose lease is reclaimed after another process has held the key.

use leasehold::Extension;

use super::*;
use crate::support::{CLOCK_WITH_OFFSET, set_clock_offset};

/// Asserts that the next token exceeds all earlier ones, after `prolong` has made a paused holder
/// reclaim its lease late.
fn assert_tokens_increase(prolong: impl Fn(&Process, &AcquireRequest)) {
    let mut server = RedisServer::start();
    let request = lease("k", 60);
    let start = |url| Process::start(defaults(url).script_clock(CLOCK_WITH_OFFSET));
    let late = start(server.url());
    let first = late.run(expect_granted(&*late.backend, &request)).token;

    server.restart_empty();
    let next = start(server.url());
    let between = lease("k", 30);
    let last = next.run(expect_granted(&*next.backend, &between)).token;
    next.run(next.backend.release(between.key(), between.id())).unwrap();
    server.command(&["DEL", "lh:{k}"]);

    prolong(&late, &AcquireRequest::new(request.key().clone(), request.id(), ttl_ms(600_000)));

    // A waiter writes the epoch id into the reclaimed record, and leaves.
    let waiter = lease("k", 30);
    let waiting = next.enqueue(&waiter, 0);
    waiting.abort();
    next.run(next.backend.release(waiter.key(), waiter.id())).unwrap();

    // The lease is released after the expiry with which it was reclaimed.
    set_clock_offset(&server, SECOND * 120);
    late.run(late.backend.release(request.key(), request.id())).unwrap();

    // This request takes the epoch check, so that the last one can use the fast path.
    next.run(expect_granted(&*next.backend, &lease("other", 30)));

    // Step the clock back to a time between the two grants.
    let time = server.command(&["TIME"]).list().into_iter();
    let now = time.fold(0, |sum, part| sum * 1_000_000 + part.text().parse::<u64>().unwrap());
    let since_first = now - first.get();
    server.command(&["SET", "step", &format!("-{since_first}")]);
    assert!(next.run(expect_granted(&*next.backend, &lease("k", 30))).token > last);
}

#[test]
fn tokens_increase_after_a_late_reclaim_by_extend() {
    assert_tokens_increase(|late, longer| {
        let extended = late.run(late.backend.extend(longer.key(), longer.id(), longer.ttl()));
        assert_eq!(extended.unwrap(), Extension::Lost);
    });
}

#[test]
fn tokens_increase_after_a_late_reclaim_by_a_retried_acquire() {
    assert_tokens_increase(|late, longer| {
        late.run(expect_granted(&*late.backend, longer));
    });
}
