//! Nodes that are away, slow, or lost their data.

use leasehold::{
    Effect, ErrorKind, Extension, LockBackend as _, Locker, Release, backend::TryAcquire,
    wrap::QuorumBackend,
};
use leasehold_memory::MemoryBackend;

use crate::{
    node::{Away, Node},
    support::{granted, key, ms, nodes, quorum, request, secs, tokens, ttl},
};

#[tokio::test]
async fn nobody_waits_for_a_minority_that_is_away() {
    let (nodes, _standing_still) = nodes(5, 1);
    let quorum = quorum(&nodes);
    for away in
        [[(0, Away::Stopped), (1, Away::Stopped)], [(2, Away::Refusing), (4, Away::Stopped)]]
    {
        away.iter().for_each(|(node, away)| nodes[*node].go(*away));
        let (request, other) = (request(&quorum), request(&quorum));
        granted(quorum.try_acquire(&request).await);
        assert!(matches!(quorum.try_acquire(&other).await.unwrap(), TryAcquire::Held(_)));
        let extended = quorum.extend(&key(), request.id(), ttl(secs(20))).await;
        assert_eq!(extended.unwrap(), Extension::Extended);
        assert!(quorum.inspect(&key()).await.unwrap().is_locked());
        assert_eq!(quorum.release(&key(), request.id()).await.unwrap(), Release::Released);
        assert!(!quorum.inspect(&key()).await.unwrap().is_locked());
        nodes.iter().for_each(Node::come_back);
    }
}

#[tokio::test]
async fn an_error_names_the_nodes_that_are_missing_and_why() {
    let (nodes, clock) = nodes(3, 1);
    let quorum = quorum(&nodes);
    nodes[0].go(Away::Refusing);
    nodes[2].go(Away::Stopped);
    let asking = {
        let (quorum, request) = (quorum.clone(), request(&quorum));
        tokio::spawn(async move { quorum.try_acquire(&request).await })
    };
    clock.advance(ms(500)).await;
    let error = asking.await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    let expected =
        "2 of 3 nodes must answer; node 1: nobody listens there; node 3: no answer in time";
    assert!(error.to_string().starts_with(expected), "{error}");
}

#[tokio::test]
async fn a_wait_whose_votes_are_not_given_back_has_an_unknown_effect() {
    let (nodes, clock) = nodes(3, 1);
    let locker = Locker::new(quorum(&nodes));
    nodes.iter().for_each(|node| node.answer_after(ms(800)));
    let waiting = tokio::spawn(locker.lock(key()).wait(secs(3)).acquire());
    clock.advance(ms(450)).await;
    for node in &nodes {
        node.answer_after(ms(0));
        node.go(Away::Refusing);
    }
    clock.advance(secs(5)).await;
    assert!(tokens(&nodes).await.iter().all(Option::is_some));
    assert_eq!(waiting.await.unwrap().unwrap_err().effect(), Effect::Unknown);
    nodes.iter().for_each(Node::come_back);
    clock.advance(secs(5)).await;
    assert_eq!(tokens(&nodes).await, [None; 3]);
}

#[tokio::test]
async fn a_lease_outlives_nodes_that_restart_without_data_one_after_the_other() {
    let (nodes, clock) = nodes(3, 1);
    let quorum = quorum(&nodes);
    let (request, rival) = (request(&quorum), request(&quorum));
    let token = granted(quorum.try_acquire(&request).await).token;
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
        let votes = tokens(&nodes).await;
        assert!(votes.iter().all(|vote| *vote >= Some(token)), "it votes again: {votes:?}");
    }
    assert_eq!(quorum.release(&key(), request.id()).await.unwrap(), Release::Released);
    assert!(granted(quorum.try_acquire(&rival).await).token > token);
}

#[tokio::test]
async fn a_lease_that_ran_out_is_never_put_together_again() {
    let (nodes, clock) = nodes(3, 1);
    let quorum = quorum(&nodes);
    let request = request(&quorum);
    granted(quorum.try_acquire(&request).await);
    clock.advance(secs(5)).await;
    // One node has it for longer than the others.
    nodes[1].go(Away::Refusing);
    nodes[2].go(Away::Refusing);
    let error = quorum.extend(&key(), request.id(), request.ttl()).await.unwrap_err();
    assert_eq!(error.effect(), Effect::Unknown);
    clock.advance(secs(5)).await;
    nodes.iter().for_each(Node::come_back);
    assert_eq!(quorum.extend(&key(), request.id(), request.ttl()).await.unwrap(), Extension::Lost);
    clock.settle().await;
    assert_eq!(tokens(&nodes).await, [None; 3]);
}

#[tokio::test]
async fn a_late_vote_counts_from_then_on() {
    let (nodes, clock) = nodes(3, 1);
    let quorum = quorum(&nodes);
    nodes[0].answer_after(secs(1));
    let request = request(&quorum);
    let token = granted(quorum.try_acquire(&request).await).token;
    clock.advance(secs(2)).await;
    let late = tokens(&nodes).await[0];
    assert!(late > Some(token), "it was granted later: {late:?}");
    let shown = quorum.inspect(&key()).await.unwrap().leases[0].token;
    assert_eq!(shown, token);
    nodes[0].answer_after(ms(0));
    nodes[2].restart(secs(10));
    let extended = quorum.extend(&key(), request.id(), request.ttl()).await;
    assert_eq!(extended.unwrap(), Extension::Extended);
}

#[tokio::test]
async fn votes_that_are_too_few_go_back_at_once() {
    let (nodes, clock) = nodes(5, 1);
    let (one, other) = (quorum(&nodes[..3]), quorum(&nodes));
    // Whoever is asked by this one has three of the five votes.
    let lease = request(&one);
    granted(one.try_acquire(&lease).await);
    let refused = request(&other);
    assert!(matches!(other.try_acquire(&refused).await.unwrap(), TryAcquire::Held(_)));
    clock.settle().await;
    let free = tokens(&nodes[3..]).await;
    assert_eq!(free, [None; 2]);
    // The same id may try again.
    assert_eq!(one.release(&key(), lease.id()).await.unwrap(), Release::Released);
    granted(other.try_acquire(&refused).await);
}

#[tokio::test]
async fn a_release_that_had_too_few_answers_can_be_repeated() {
    let (nodes, clock) = nodes(3, 1);
    let quorum = quorum(&nodes);
    let request = request(&quorum);
    granted(quorum.try_acquire(&request).await);
    nodes[1].go(Away::Refusing);
    nodes[2].go(Away::Refusing);
    let error = quorum.release(&key(), request.id()).await.unwrap_err();
    assert_eq!(error.effect(), Effect::Unknown);
    nodes[2].come_back();
    assert_eq!(quorum.release(&key(), request.id()).await.unwrap(), Release::Released);
    assert_eq!(quorum.release(&key(), request.id()).await.unwrap(), Release::NotHeld);
    clock.settle().await;
}

#[tokio::test]
async fn what_was_held_is_released_though_a_node_that_voted_for_it_is_away() {
    let (nodes, clock) = nodes(5, 1);
    let quorum = quorum(&nodes);
    nodes[0].go(Away::Refusing);
    nodes[1].go(Away::Refusing);
    let request = request(&quorum);
    granted(quorum.try_acquire(&request).await);
    nodes[0].come_back();
    nodes[1].come_back();
    nodes[2].go(Away::Stopped);
    let releasing = {
        let (quorum, id) = (quorum.clone(), request.id());
        tokio::spawn(async move { quorum.release(&key(), id).await })
    };
    clock.advance(ms(50)).await;
    assert!(releasing.is_finished(), "it waits for one that stands still");
    assert_eq!(releasing.await.unwrap().unwrap(), Release::Released);
}

#[tokio::test]
async fn a_vote_that_outlasts_its_lease_hides_no_loss_while_a_node_is_away() {
    let (nodes, clock) = nodes(3, 1);
    let (locker, rival) = (Locker::new(quorum(&nodes)), Locker::new(quorum(&nodes)));
    let guard = locker.lock("k").ttl(secs(9)).keep_alive().await.unwrap();
    clock.settle().await;
    // The renewals reach only the first node.
    nodes[1..].iter().for_each(|node| node.go(Away::Refusing));
    clock.advance(secs(10)).await;
    nodes.iter().for_each(Node::come_back);
    let _held = rival.try_acquire("k").await.unwrap().unwrap();
    nodes[2].go(Away::Refusing);
    assert!(guard.finish().await.unwrap_err().is_lease_lost());
}

#[tokio::test]
async fn a_vote_that_came_after_the_end_of_its_lease_hides_no_loss() {
    let (nodes, clock) = nodes(3, 1);
    let (locker, rival) = (Locker::new(quorum(&nodes)), Locker::new(quorum(&nodes)));
    // The first node has the request only after 11 s.
    nodes[0].answer_after(secs(22));
    let guard = locker.lock("k").ttl(secs(9)).keep_alive().await.unwrap();
    clock.settle().await;
    nodes[0].answer_after(ms(0));
    // The renewals reach only the second.
    nodes[0].go(Away::Refusing);
    nodes[2].go(Away::Refusing);
    clock.advance(secs(10)).await;
    nodes.iter().for_each(Node::come_back);
    rival.try_acquire("k").await.unwrap().unwrap().finish().await.unwrap();
    clock.advance(secs(2)).await;
    assert_eq!(tokens(&nodes).await.iter().flatten().count(), 2);
    assert!(guard.finish().await.unwrap_err().is_lease_lost());
}

#[tokio::test]
async fn a_guard_is_kept_alive_while_the_servers_take_turns_to_be_away() {
    let (nodes, clock) = nodes(3, 1);
    let locker = Locker::new(quorum(&nodes));
    let guard = locker.lock("k").ttl(secs(9)).keep_alive().await.unwrap();
    for node in nodes.iter().cycle().take(9) {
        node.go(Away::Stopped);
        clock.advance(secs(20)).await;
        node.come_back();
        clock.advance(secs(20)).await;
        assert!(guard.is_valid());
    }
    guard.release().await.unwrap().or_lost().unwrap();
}

#[tokio::test]
async fn a_server_that_was_given_twice_has_one_vote() {
    let (nodes, _clock) = nodes(2, 1);
    let quorum = quorum(&[nodes[0].clone(), nodes[0].clone(), nodes[1].clone()]);
    let first = request(&quorum);
    granted(quorum.try_acquire(&first).await);
    assert_eq!(quorum.release(&key(), first.id()).await.unwrap(), Release::Released);
    nodes[1].go(Away::Refusing);
    let alone = quorum.try_acquire(&request(&quorum)).await;
    assert!(matches!(alone, Ok(TryAcquire::Held(_))), "{alone:?}");
}

#[test]
fn only_an_odd_number_of_servers_that_can_vote_is_a_quorum() {
    for count in [0, 1, 2, 4, 6, 8, 10, 11] {
        let error = QuorumBackend::new((0..count).map(|_| MemoryBackend::new())).unwrap_err();
        assert_eq!(error.argument(), Some("nodes"), "{error}");
    }
    let nested = || QuorumBackend::new((0..3).map(|_| MemoryBackend::new())).unwrap();
    let error = QuorumBackend::new([nested(), nested(), nested()]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
}
