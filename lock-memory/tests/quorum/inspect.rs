//! Tests `inspect` on a quorum.

use leasehold::{Holder, LockBackend as _, LockKey, backend::AcquireRequest};

use crate::{
    node::Outage,
    support::{expect_granted, key, manual_nodes, ms, new_request, quorum_of, secs, ttl},
};

#[tokio::test]
async fn inspect_shows_the_same_lease_from_any_majority() {
    let (nodes, clock) = manual_nodes(5, 1);
    let quorum = quorum_of(&nodes);
    let named = new_request(&quorum).with_holder(Holder::new("worker-1").unwrap());
    let token = expect_granted(quorum.try_acquire(&named).await).token;
    clock.advance(secs(4)).await;

    for (one, other) in [(0, 1), (1, 2), (2, 4), (4, 0)] {
        nodes[one].fail(Outage::Paused);
        nodes[other].fail(Outage::Refusing);

        let state = quorum.inspect(&key()).await.unwrap();
        let lease = &state.leases[0];
        assert_eq!((lease.token, lease.holder.label()), (token, Some("worker-1")));
        assert_eq!((lease.remaining, lease.age), (secs(6), secs(4)));

        nodes[one].recover();
        nodes[other].recover();
    }
}

#[tokio::test]
async fn inspect_ignores_a_minority_vote() {
    let (nodes, _clock) = manual_nodes(3, 1);
    let quorum = quorum_of(&nodes);

    let stray = AcquireRequest::new(key(), quorum.runtime().lease_id(), ttl(secs(10)));
    expect_granted(nodes[1].try_acquire(&stray).await);
    assert!(!quorum.inspect(&key()).await.unwrap().is_locked());

    expect_granted(quorum.try_acquire(&new_request(&quorum)).await);
    let free = LockKey::new("free").unwrap();
    assert!(!quorum.inspect(&free).await.unwrap().is_locked());
}

#[tokio::test]
async fn inspect_fails_without_a_majority() {
    let (nodes, clock) = manual_nodes(3, 1);
    let quorum = quorum_of(&nodes);
    nodes[0].fail(Outage::Paused);
    nodes[1].fail(Outage::Paused);

    let inspecting = {
        let quorum = quorum.clone();
        tokio::spawn(async move { quorum.inspect(&key()).await })
    };
    clock.advance(ms(500)).await;
    let error = inspecting.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("node 1: no answer in time; node 2: no"), "{error}");
}
