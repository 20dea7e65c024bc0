//! One node of three is slow or away, and the answers come in any order.

use std::sync::Arc;

use leasehold::{
    ErrorKind, Extension, LockBackend, Locker, Runtime,
    backend::TryAcquire,
    wrap::{Prefix, QuorumBackend, Timeout},
};
use leasehold_memory::MemoryBackend;
use tokio::runtime::Handle;

use crate::{
    node::{Away, Node},
    support::{granted, key, ms, quorum, request, secs, tokens},
};

/// Nodes that answer after so many milliseconds of tokio's time.
fn nodes(latencies: [u64; 3]) -> ([Node; 3], Runtime) {
    let runtime = Runtime::tokio();
    let node = |latency| {
        let node = Node::new(runtime.clone(), runtime.clone());
        node.answer_after(ms(latency));
        node
    };
    (latencies.map(node), runtime)
}

const ORDERS: [[u64; 3]; 6] =
    [[0, 4, 30], [0, 30, 4], [4, 0, 30], [4, 30, 0], [30, 0, 4], [30, 4, 0]];

#[tokio::test(start_paused = true)]
async fn a_release_reaches_a_slow_node_that_voted_in_an_earlier_try() {
    let (nodes, runtime) = nodes([0, 0, 120]);
    let (holder, waiter) = (quorum(&nodes), Locker::new(quorum(&nodes)));
    nodes[2].go(Away::Refusing);
    let held = request(&holder);
    granted(holder.try_acquire(&held).await);
    runtime.sleep(ms(200)).await;
    nodes[2].come_back();
    let waiting = tokio::spawn(waiter.acquire("k"));
    runtime.sleep(secs(1)).await;
    holder.release(&key(), held.id()).await.unwrap();
    let guard = waiting.await.unwrap().unwrap();
    runtime.sleep(secs(1)).await;
    guard.finish().await.unwrap();
    runtime.sleep(ms(200)).await;
    assert_eq!(tokens(&nodes).await, [None; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_vote_that_its_release_overtook_is_released_again() {
    let (nodes, runtime) = nodes([0, 0, 400]);
    let locker = Locker::new(quorum(&nodes));
    let guard = locker.acquire("k").await.unwrap();
    runtime.sleep(ms(10)).await;
    nodes[2].answer_after(ms(0));
    nodes[2].forget_released_ids();
    guard.finish().await.unwrap();
    runtime.sleep(secs(1)).await;
    assert_eq!(tokens(&nodes).await, [None; 3]);
}

#[tokio::test(start_paused = true)]
async fn contention_is_no_outage_while_a_node_is_down() {
    for latencies in ORDERS {
        let (nodes, _runtime) = nodes(latencies);
        nodes[0].go(Away::Refusing);
        let _held = Locker::new(quorum(&nodes)).acquire("k").await.unwrap();
        let tried = Locker::new(quorum(&nodes)).try_acquire("k").await;
        assert!(matches!(tried, Ok(None)), "{latencies:?}: {tried:?}");
        assert!(quorum(&nodes).inspect(&key()).await.unwrap().is_locked());
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_decides_where_the_others_differ() {
    for latencies in ORDERS {
        let (nodes, _runtime) = nodes(latencies);
        nodes[0].restart(secs(30));
        let locker = Locker::new(quorum(&nodes));
        for _ in 0..3 {
            let tried = locker.lock("k").fail_fast().await;
            tried.unwrap_or_else(|error| panic!("{latencies:?}: {error}")).finish().await.unwrap();
        }
    }
}

/// A process that has crashed left a vote at the first node, so the other two are needed.
#[tokio::test(start_paused = true)]
async fn a_waiter_notices_that_a_slow_node_is_back() {
    for away in [Away::Stopped, Away::Refusing] {
        let (nodes, runtime) = nodes([0, 0, 30]);
        let quorum = quorum(&nodes);
        granted(nodes[0].try_acquire(&request(&quorum)).await);
        nodes[2].go(away);
        let waiting = tokio::spawn(Locker::new(quorum).acquire("k"));
        runtime.sleep(secs(2)).await;
        nodes[2].come_back();
        runtime.sleep(secs(2)).await;
        assert!(waiting.is_finished(), "{away:?}: it waits for the end of the single vote");
        waiting.await.unwrap().unwrap().finish().await.unwrap();
    }
}

/// It is dropped at every stage, and the nodes have its votes for 10 s.
#[tokio::test(start_paused = true)]
async fn a_try_that_was_dropped_is_not_in_the_way_of_its_repetition() {
    for (in_turn, dropped_after) in [false, true]
        .into_iter()
        .flat_map(|it| (1..200).step_by(10).map(move |millis| (it, ms(millis))))
    {
        let (nodes, runtime) = nodes([20, 30, 40]);
        let all = QuorumBackend::all(nodes.clone()).unwrap();
        let quorum = if in_turn { all } else { quorum(&nodes) };
        let request = request(&quorum);
        let hasty = Timeout::new(quorum.clone(), dropped_after).unwrap();
        let _granted_or_dropped = hasty.try_acquire(&request).await;
        let again = quorum.try_acquire(&request).await;
        assert!(matches!(again, Ok(TryAcquire::Granted(_))), "{dropped_after:?}: {again:?}");
        runtime.sleep(secs(1)).await;
        assert!(tokens(&nodes).await.iter().all(Option::is_some), "{dropped_after:?}");
        quorum.release(&key(), request.id()).await.unwrap().or_lost().unwrap();
        runtime.sleep(secs(1)).await;
        assert_eq!(tokens(&nodes).await, [None; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_try_takes_no_votes_from_one_with_its_id_that_is_under_way() {
    let (nodes, runtime) = nodes([20, 30, 40]);
    let quorum = quorum(&nodes);
    let request = request(&quorum);
    let later = async {
        runtime.sleep(ms(25)).await;
        quorum.try_acquire(&request).await
    };
    granted(tokio::join!(quorum.try_acquire(&request), later).0);
    runtime.sleep(secs(1)).await;
    assert!(tokens(&nodes).await.iter().all(Option::is_some));
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_never_blamed_on_a_node_that_answers() {
    for latencies in ORDERS {
        let (nodes, _runtime) = nodes(latencies);
        nodes[..2].iter().for_each(|node| node.go(Away::Refusing));
        let error = Locker::new(quorum(&nodes)).try_acquire("k").await.unwrap_err();
        assert!(!error.to_string().contains("node 3"), "{latencies:?}: {error}");
        assert_eq!(tokens(&nodes).await, [None; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_begins_without_a_majority_goes_on() {
    for away in [Away::Stopped, Away::Refusing] {
        let (nodes, runtime) = nodes([0; 3]);
        let all = QuorumBackend::all(nodes.clone()).unwrap();
        for locker in [quorum(&nodes), all].map(Locker::new) {
            nodes[..2].iter().for_each(|node| node.go(away));
            let error = locker.lock("k").wait(secs(1)).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            let waiting = tokio::spawn(locker.acquire("k"));
            runtime.sleep(secs(2)).await;
            nodes.iter().for_each(Node::come_back);
            waiting.await.unwrap().unwrap().finish().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_with_a_bare_majority_outlives_one_of_its_nodes() {
    for (latencies, away) in
        ORDERS.into_iter().flat_map(|it| [(it, Away::Stopped), (it, Away::Refusing)])
    {
        let (nodes, runtime) = nodes(latencies);
        nodes[0].go(Away::Refusing);
        let guard = Locker::new(quorum(&nodes)).lock("k").keep_alive().await.unwrap();
        runtime.sleep(ms(100)).await;
        nodes[0].come_back();
        nodes[1].go(away);
        // Their tries take the vote that the lease lacks, again and again.
        let wait = |_| tokio::spawn(Locker::new(quorum(&nodes)).lock("k").wait(secs(40)).acquire());
        for waiter in (0..8).map(wait).collect::<Vec<_>>() {
            assert!(waiter.await.unwrap().unwrap_err().is_contended());
        }
        assert!(guard.is_valid(), "{latencies:?}, {away:?}");
        runtime.sleep(secs(1)).await;
        assert!(tokens(&nodes).await[0] >= Some(guard.token()));
        guard.finish().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_vote_that_comes_after_the_end_of_a_lease_does_not_bring_it_back() {
    let (nodes, runtime) = nodes([0; 3]);
    let (quorum, rival) = (quorum(&nodes), quorum(&nodes[..]));
    nodes[0].go(Away::Refusing);
    let lease = request(&quorum);
    granted(quorum.try_acquire(&lease).await);
    runtime.sleep(secs(9)).await;
    nodes[0].come_back();
    nodes[1].go(Away::Refusing);
    // The extension reaches the first node at once, the request for its vote after 2 s.
    nodes[0].answer_after(ms(10));
    let slow_down = async {
        runtime.sleep(ms(5)).await;
        nodes[0].answer_after(secs(4));
    };
    let key = key();
    let (extended, ()) = tokio::join!(quorum.extend(&key, lease.id(), lease.ttl()), slow_down);
    extended.unwrap_err();
    nodes[0].answer_after(ms(0));
    nodes[1].come_back();
    runtime.sleep(ms(600)).await;
    let between = request(&rival);
    assert!(matches!(rival.try_acquire(&between).await, Ok(TryAcquire::Granted(_))));
    rival.release(&key, between.id()).await.unwrap();
    runtime.sleep(secs(4)).await;
    assert!(matches!(tokens(&nodes).await[..], [Some(_), None, Some(_)]));
    assert_eq!(quorum.extend(&key, lease.id(), lease.ttl()).await.unwrap(), Extension::Lost);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_down_gets_no_release_for_a_vote_that_it_never_got() {
    let (nodes, runtime) = nodes([0, 2, 2]);
    nodes[0].go(Away::Refusing);
    let locker = Locker::new(quorum(&nodes));
    for _ in 0..100 {
        locker.acquire("k").await.unwrap().finish().await.unwrap();
    }
    runtime.sleep(secs(5)).await;
    assert_eq!(nodes[0].calls(), 100, "one request for each lock");
}

#[tokio::test(start_paused = true)]
async fn releases_that_a_node_missed_share_one_task_and_reach_it_later() {
    let (nodes, runtime) = nodes([0; 3]);
    let locker = Locker::new(quorum(&nodes));
    let guards = futures::future::join_all((0..300).map(|n| locker.acquire(format!("k{n}")))).await;
    // By then the clock has its task that looks for a suspension.
    runtime.sleep(secs(2)).await;
    let tasks = Handle::current().metrics().num_alive_tasks();
    nodes[0].go(Away::Refusing);
    for guard in guards {
        guard.unwrap().finish().await.unwrap();
    }
    runtime.sleep(ms(10)).await;
    let calls = nodes[0].calls();
    runtime.sleep(secs(10)).await;
    assert!(Handle::current().metrics().num_alive_tasks() <= tasks + 1);
    assert!(nodes[0].calls() - calls < 30, "{}", nodes[0].calls() - calls);
    nodes[0].come_back();
    runtime.sleep(ms(1_100)).await;
    let stored = Locker::new(nodes[0].data());
    for n in 0..300 {
        assert!(!stored.is_locked(format!("k{n}")).await.unwrap());
    }
}

#[test]
fn nodes_are_found_behind_wrappers_and_pointers() {
    let wrapped = |memory| Timeout::new(Prefix::new(memory, "shop:").unwrap(), secs(1)).unwrap();
    let erased = |memory| Box::new(Arc::new(wrapped(Arc::new(memory)))) as Box<dyn LockBackend>;
    let quorum = QuorumBackend::new([(); 9].map(|()| erased(MemoryBackend::new()))).unwrap();
    assert_eq!(quorum.nodes::<MemoryBackend>().into_iter().flatten().count(), 9);
    let error = quorum.nodes::<Node>().remove(0).unwrap_err();
    assert_eq!(error.to_string(), "the node is no `quorum::node::Node`");
    let shown = format!("{:?}", Locker::new(quorum));
    assert!(shown.len() < 200, "{shown}");
}
