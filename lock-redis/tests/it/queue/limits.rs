//! Tests requests whose semaphore limit differs from that of the queued waiters.

use std::time::Duration;

use leasehold::{
    ErrorKind, LockBackend,
    backend::{AcquireRequest, TryAcquire},
};

use super::{hold, push_only_config, two_processes};
use crate::support::{
    exclusive, expect_granted, expect_held, id, key, server::until, shared, ttl_ms,
};

#[test]
fn limit_mismatch_is_detected_without_scanning_the_queue() {
    let (server, holder, waiter) = two_processes(push_only_config);
    hold(&holder, "k");

    let mut reads = Vec::new();
    for ahead in 0..6 {
        let _waiting = waiter.enqueue(&shared("k", 1, 3), ahead);
        server.command(&["CONFIG", "RESETSTAT"]);
        let error = holder.run(holder.backend.try_acquire(&shared("k", 1, 4))).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::LimitMismatch);
        reads.push(server.calls("hget"));
    }

    assert_eq!(reads.first(), reads.last(), "{reads:?}");
}

#[test]
fn deleted_queue_does_not_enforce_its_limit() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let short = AcquireRequest::new(key("k"), id(), ttl_ms(500));
    holder.run(expect_granted(&*holder.backend, &short));
    let _waiting = waiter.enqueue(&shared("k", 1, 3), 0);

    server.command(&["DEL", "lh:{k}:w"]);
    until("the key is free for a permit under another limit", || {
        let outcome = holder.run(holder.backend.try_acquire(&shared("k", 1, 4)));
        matches!(outcome, Ok(TryAcquire::Granted(_)))
    });
}

#[test]
fn rejected_multi_key_retry_extends_no_lease() {
    let (_server, holder, _other) = two_processes(push_only_config);
    let both = vec![key("a"), key("b")];
    let request = AcquireRequest::for_keys(both, exclusive("a").id(), ttl_ms(30_000)).unwrap();
    let request = request.with_min_hold(Duration::from_secs(20)).unwrap();
    holder.run(expect_granted(&*holder.backend, &request));
    holder.run(holder.backend.release(&key("b"), request.id())).unwrap();

    let remaining = || holder.run(holder.backend.inspect(&key("a"))).unwrap().leases[0].remaining;
    let before = remaining();
    holder.run(expect_held(&*holder.backend, &request));
    assert!(remaining() <= before);
}
