//! The tokens of a key whose lease was reclaimed late.

use leasehold::Extension;

use super::*;
use crate::support::{CLOCK_WITH_OFFSET, set_clock_offset};

/// A waiter gives the reclaimed record the epoch id, and leaves. The lease is released after
/// the end that it was reclaimed with. Then the clock steps back to between the two grants.
fn tokens_grow_after_a_late_lease(prolong: impl Fn(&Process, &AcquireRequest)) {
    let (mut server, request) = (RedisServer::start(), lease("k", 60));
    let start = |url| Process::start(defaults(url).script_clock(CLOCK_WITH_OFFSET));
    let late = start(server.url());
    let first = late.run(expect_granted(&*late.backend, &request)).token;
    server.restart_empty();
    let (next, between) = (start(server.url()), lease("k", 30));
    let last = next.run(expect_granted(&*next.backend, &between)).token;
    next.run(next.backend.release(between.key(), between.id())).unwrap();
    server.command(&["DEL", "lh:{k}"]);
    prolong(&late, &AcquireRequest::new(request.key().clone(), request.id(), ttl_ms(600_000)));
    let waiter = lease("k", 30);
    let waiting = next.enqueue(&waiter, 0);
    waiting.abort();
    next.run(next.backend.release(waiter.key(), waiter.id())).unwrap();
    set_clock_offset(&server, SECOND * 120);
    late.run(late.backend.release(request.key(), request.id())).unwrap();

    // This takes the check of the epoch, which the fast path does not make.
    next.run(expect_granted(&*next.backend, &lease("other", 30)));
    let time = server.command(&["TIME"]).list().into_iter();
    let now = time.fold(0, |sum, part| sum * 1_000_000 + part.text().parse::<u64>().unwrap());
    let since_first = now - first.get();
    server.command(&["SET", "step", &format!("-{since_first}")]);
    assert!(next.run(expect_granted(&*next.backend, &lease("k", 30))).token > last);
}

#[test]
fn tokens_grow_on_the_idle_record_of_a_late_lease() {
    tokens_grow_after_a_late_lease(|late, longer| {
        let extended = late.run(late.backend.extend(longer.key(), longer.id(), longer.ttl()));
        assert_eq!(extended.unwrap(), Extension::Lost);
    });
}

#[test]
fn tokens_grow_on_the_idle_record_of_a_late_lease_whose_acquire_was_repeated() {
    tokens_grow_after_a_late_lease(|late, longer| {
        late.run(expect_granted(&*late.backend, longer));
    });
}
