//! Tests a quorum whose nodes are down, are slow, or have lost their data.

use leasehold::{
    Effect, ErrorKind, Extension, LockBackend as _, Locker, Release, backend::TryAcquire,
    wrap::QuorumBackend,
};
use leasehold_memory::MemoryBackend;

use crate::{
    node::{Node, Outage},
    support::{
        expect_granted, key, manual_nodes, ms, new_request, node_tokens, quorum_of, secs, ttl,
    },
};

#[tokio::test]
async fn operations_do_not_wait_for_an_unavailable_minority() {
    // The clock never advances, so waiting for a timeout would hang the test.
    let (nodes, _clock) = manual_nodes(5, 1);
    let quorum = quorum_of(&nodes);

    for outages in
        [[(0, Outage::Paused), (1, Outage::Paused)], [(2, Outage::Refusing), (4, Outage::Paused)]]
    {
        outages.iter().for_each(|(node, outage)| nodes[*node].fail(*outage));
        let request = new_request(&quorum);
        let other = new_request(&quorum);

        expect_granted(quorum.try_acquire(&request).await);
        assert!(matches!(quorum.try_acquire(&other).await.unwrap(), TryAcquire::Held(_)));

        let extended = quorum.extend(&key(), request.id(), ttl(secs(20))).await;
        assert_eq!(extended.unwrap(), Extension::Extended);
        assert!(quorum.inspect(&key()).await.unwrap().is_locked());

        assert_eq!(quorum.release(&key(), request.id()).await.unwrap(), Release::Released);
        assert!(!quorum.inspect(&key()).await.unwrap().is_locked());

        nodes.iter().for_each(Node::recover);
    }
}

#[tokio::test]
async fn error_names_each_unavailable_node_and_its_cause() {
    let (nodes, clock) = manual_nodes(3, 1);
    let quorum = quorum_of(&nodes);
    nodes[0].fail(Outage::Refusing);
    nodes[2].fail(Outage::Paused);

    let acquiring = {
        let quorum = quorum.clone();
        let request = new_request(&quorum);
        tokio::spawn(async move { quorum.try_acquire(&request).await })
    };
    clock.advance(ms(500)).await;
    let error = acquiring.await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    let expected =
        "2 of 3 nodes must answer; node 1: nobody listens there; node 3: no answer in time";
    assert!(error.to_string().starts_with(expected), "{error}");
}

#[tokio::test]
async fn failed_acquire_with_unreleased_votes_has_unknown_effect() {
    let (nodes, clock) = manual_nodes(3, 1);
    let locker = Locker::new(quorum_of(&nodes));
    nodes.iter().for_each(|node| node.set_latency(ms(800)));
    let waiting = tokio::spawn(locker.lock(key()).wait(secs(3)).acquire());

    // The requests arrive after 400 ms, so the nodes fail with their responses in flight.
    clock.advance(ms(450)).await;
    for node in &nodes {
        node.set_latency(ms(0));
        node.fail(Outage::Refusing);
    }
    clock.advance(secs(5)).await;
    assert!(node_tokens(&nodes).await.iter().all(Option::is_some));
    assert_eq!(waiting.await.unwrap().unwrap_err().effect(), Effect::Unknown);

    nodes.iter().for_each(Node::recover);
    clock.advance(secs(5)).await;
    assert_eq!(node_tokens(&nodes).await, [None; 3]);
}

#[tokio::test]
async fn lease_survives_rolling_restarts_without_data() {
    let (nodes, clock) = manual_nodes(3, 1);
    let quorum = quorum_of(&nodes);
    let request = new_request(&quorum);
    let rival = new_request(&quorum);
    let token = expect_granted(quorum.try_acquire(&request).await).token;

    for node in nodes.iter().chain(&nodes) {
        node.restart(secs(10));
        for _ in 0..5 {
            clock.advance(secs(3)).await;
            let extended = quorum.extend(&key(), request.id(), request.ttl()).await;
            assert_eq!(extended.unwrap(), Extension::Extended);
            clock.settle().await;
            assert!(matches!(quorum.try_acquire(&rival).await.unwrap(), TryAcquire::Held(_)));
        }

        clock.settle().await;
        let votes = node_tokens(&nodes).await;
        assert!(
            votes.iter().all(|vote| *vote >= Some(token)),
            "the node must vote again: {votes:?}"
        );
    }

    assert_eq!(quorum.release(&key(), request.id()).await.unwrap(), Release::Released);
    assert!(expect_granted(quorum.try_acquire(&rival).await).token > token);
}

#[tokio::test]
async fn extend_does_not_revive_an_expired_lease() {
    let (nodes, clock) = manual_nodes(3, 1);
    let quorum = quorum_of(&nodes);
    let request = new_request(&quorum);
    expect_granted(quorum.try_acquire(&request).await);
    clock.advance(secs(5)).await;

    // Only the first node receives this extension.
    nodes[1].fail(Outage::Refusing);
    nodes[2].fail(Outage::Refusing);
    let error = quorum.extend(&key(), request.id(), request.ttl()).await.unwrap_err();
    assert_eq!(error.effect(), Effect::Unknown);

    clock.advance(secs(5)).await;
    nodes.iter().for_each(Node::recover);
    assert_eq!(quorum.extend(&key(), request.id(), request.ttl()).await.unwrap(), Extension::Lost);
    clock.settle().await;
    assert_eq!(node_tokens(&nodes).await, [None; 3]);
}

#[tokio::test]
async fn late_vote_counts_towards_later_extensions() {
    let (nodes, clock) = manual_nodes(3, 1);
    let quorum = quorum_of(&nodes);
    nodes[0].set_latency(secs(1));

    let request = new_request(&quorum);
    let token = expect_granted(quorum.try_acquire(&request).await).token;
    clock.advance(secs(2)).await;
    let late = node_tokens(&nodes).await[0];
    assert!(late > Some(token), "the late vote must have a greater token: {late:?}");
    let inspected = quorum.inspect(&key()).await.unwrap().leases[0].token;
    assert_eq!(inspected, token);

    nodes[0].set_latency(ms(0));
    nodes[2].restart(secs(10));
    let extended = quorum.extend(&key(), request.id(), request.ttl()).await;
    assert_eq!(extended.unwrap(), Extension::Extended);
}

#[tokio::test]
async fn minority_votes_are_released_immediately() {
    let (nodes, clock) = manual_nodes(5, 1);
    let one = quorum_of(&nodes[..3]);
    let other = quorum_of(&nodes);
    // This lease takes three of the five votes.
    let lease = new_request(&one);
    expect_granted(one.try_acquire(&lease).await);

    let contender = new_request(&other);
    assert!(matches!(other.try_acquire(&contender).await.unwrap(), TryAcquire::Held(_)));
    clock.settle().await;
    let free = node_tokens(&nodes[3..]).await;
    assert_eq!(free, [None; 2]);

    // The same id may retry.
    assert_eq!(one.release(&key(), lease.id()).await.unwrap(), Release::Released);
    expect_granted(other.try_acquire(&contender).await);
}

#[tokio::test]
async fn release_without_a_majority_can_be_retried() {
    let (nodes, clock) = manual_nodes(3, 1);
    let quorum = quorum_of(&nodes);
    let request = new_request(&quorum);
    expect_granted(quorum.try_acquire(&request).await);

    nodes[1].fail(Outage::Refusing);
    nodes[2].fail(Outage::Refusing);
    let error = quorum.release(&key(), request.id()).await.unwrap_err();
    assert_eq!(error.effect(), Effect::Unknown);

    nodes[2].recover();
    assert_eq!(quorum.release(&key(), request.id()).await.unwrap(), Release::Released);
    assert_eq!(quorum.release(&key(), request.id()).await.unwrap(), Release::NotHeld);
    clock.settle().await;
}

#[tokio::test]
async fn release_succeeds_while_one_of_its_voters_is_paused() {
    let (nodes, clock) = manual_nodes(5, 1);
    let quorum = quorum_of(&nodes);
    nodes[0].fail(Outage::Refusing);
    nodes[1].fail(Outage::Refusing);
    let request = new_request(&quorum);
    expect_granted(quorum.try_acquire(&request).await);

    nodes[0].recover();
    nodes[1].recover();
    nodes[2].fail(Outage::Paused);

    let releasing = {
        let quorum = quorum.clone();
        let id = request.id();
        tokio::spawn(async move { quorum.release(&key(), id).await })
    };
    clock.advance(ms(50)).await;
    assert!(releasing.is_finished(), "the release waits for the paused node");
    assert_eq!(releasing.await.unwrap().unwrap(), Release::Released);
}

#[tokio::test]
async fn finish_reports_loss_despite_a_leftover_vote_and_an_outage() {
    let (nodes, clock) = manual_nodes(3, 1);
    let locker = Locker::new(quorum_of(&nodes));
    let rival = Locker::new(quorum_of(&nodes));
    let guard = locker.lock("k").ttl(secs(9)).keep_alive().await.unwrap();
    clock.settle().await;

    // The renewals reach only the first node.
    nodes[1..].iter().for_each(|node| node.fail(Outage::Refusing));
    clock.advance(secs(10)).await;

    nodes.iter().for_each(Node::recover);
    let _held = rival.try_acquire("k").await.unwrap().unwrap();

    nodes[2].fail(Outage::Refusing);
    assert!(guard.finish().await.unwrap_err().is_lease_lost());
}

#[tokio::test]
async fn finish_reports_loss_despite_a_vote_granted_after_expiry() {
    let (nodes, clock) = manual_nodes(3, 1);
    let locker = Locker::new(quorum_of(&nodes));
    let rival = Locker::new(quorum_of(&nodes));

    // The request reaches the first node only after 11 s.
    nodes[0].set_latency(secs(22));
    let guard = locker.lock("k").ttl(secs(9)).keep_alive().await.unwrap();
    clock.settle().await;
    nodes[0].set_latency(ms(0));

    // The renewals reach only the second node.
    nodes[0].fail(Outage::Refusing);
    nodes[2].fail(Outage::Refusing);
    clock.advance(secs(10)).await;

    nodes.iter().for_each(Node::recover);
    rival.try_acquire("k").await.unwrap().unwrap().finish().await.unwrap();
    clock.advance(secs(2)).await;
    assert_eq!(node_tokens(&nodes).await.iter().flatten().count(), 2);
    assert!(guard.finish().await.unwrap_err().is_lease_lost());
}

#[tokio::test]
async fn keep_alive_survives_rolling_pauses() {
    let (nodes, clock) = manual_nodes(3, 1);
    let locker = Locker::new(quorum_of(&nodes));
    let guard = locker.lock("k").ttl(secs(9)).keep_alive().await.unwrap();

    for node in nodes.iter().cycle().take(9) {
        node.fail(Outage::Paused);
        clock.advance(secs(20)).await;
        node.recover();
        clock.advance(secs(20)).await;
        assert!(guard.is_valid());
    }

    guard.release().await.unwrap().or_lost().unwrap();
}

#[tokio::test]
async fn duplicate_node_has_only_one_vote() {
    let (nodes, _clock) = manual_nodes(2, 1);
    let quorum = quorum_of(&[nodes[0].clone(), nodes[0].clone(), nodes[1].clone()]);

    let first = new_request(&quorum);
    expect_granted(quorum.try_acquire(&first).await);
    assert_eq!(quorum.release(&key(), first.id()).await.unwrap(), Release::Released);

    nodes[1].fail(Outage::Refusing);
    let alone = quorum.try_acquire(&new_request(&quorum)).await;
    assert!(matches!(alone, Ok(TryAcquire::Held(_))), "{alone:?}");
}

#[test]
fn new_requires_an_odd_number_of_voting_backends() {
    for count in [0, 1, 2, 4, 6, 8, 10, 11] {
        let error = QuorumBackend::new((0..count).map(|_| MemoryBackend::new())).unwrap_err();
        assert_eq!(error.argument(), Some("nodes"), "{error}");
    }

    let nested = || QuorumBackend::new((0..3).map(|_| MemoryBackend::new())).unwrap();
    let error = QuorumBackend::new([nested(), nested(), nested()]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
}
