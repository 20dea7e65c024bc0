//! Tests a quorum of three with one slow or unavailable node, and responses in any order.

use std::sync::Arc;

use leasehold::{
    ErrorKind, Extension, LockBackend, Locker, Runtime,
    backend::TryAcquire,
    wrap::{Prefix, QuorumBackend, Timeout},
};
use leasehold_memory::MemoryBackend;
use tokio::runtime::Handle;

use crate::{
    node::{Node, Outage},
    support::{expect_granted, key, ms, new_request, node_tokens, quorum_of, secs},
};

/// Creates nodes with these latencies, in milliseconds of tokio's time.
fn nodes_with_latencies(latencies: [u64; 3]) -> ([Node; 3], Runtime) {
    let runtime = Runtime::tokio();
    let node = |latency| {
        let node = Node::new(runtime.clone(), runtime.clone());
        node.set_latency(ms(latency));
        node
    };
    (latencies.map(node), runtime)
}

const LATENCY_ORDERS: [[u64; 3]; 6] =
    [[0, 4, 30], [0, 30, 4], [4, 0, 30], [4, 30, 0], [30, 0, 4], [30, 4, 0]];

#[tokio::test(start_paused = true)]
async fn release_reaches_a_slow_node_that_voted_in_an_earlier_attempt() {
    let (nodes, runtime) = nodes_with_latencies([0, 0, 120]);
    let holder = quorum_of(&nodes);
    let waiter = Locker::new(quorum_of(&nodes));
    nodes[2].fail(Outage::Refusing);
    let held = new_request(&holder);
    expect_granted(holder.try_acquire(&held).await);
    runtime.sleep(ms(200)).await;

    nodes[2].recover();
    let waiting = tokio::spawn(waiter.acquire("k"));
    runtime.sleep(secs(1)).await;

    holder.release(&key(), held.id()).await.unwrap();
    let guard = waiting.await.unwrap().unwrap();
    runtime.sleep(secs(1)).await;

    guard.finish().await.unwrap();
    runtime.sleep(ms(200)).await;
    assert_eq!(node_tokens(&nodes).await, [None; 3]);
}

#[tokio::test(start_paused = true)]
async fn vote_overtaken_by_its_release_is_released_again() {
    let (nodes, runtime) = nodes_with_latencies([0, 0, 400]);
    let locker = Locker::new(quorum_of(&nodes));
    let guard = locker.acquire("k").await.unwrap();
    runtime.sleep(ms(10)).await;

    nodes[2].set_latency(ms(0));
    nodes[2].forget_released_ids();
    guard.finish().await.unwrap();
    runtime.sleep(secs(1)).await;
    assert_eq!(node_tokens(&nodes).await, [None; 3]);
}

#[tokio::test(start_paused = true)]
async fn contention_is_not_an_error_while_one_node_is_down() {
    for latencies in LATENCY_ORDERS {
        let (nodes, _runtime) = nodes_with_latencies(latencies);
        nodes[0].fail(Outage::Refusing);
        let _held = Locker::new(quorum_of(&nodes)).acquire("k").await.unwrap();

        let result = Locker::new(quorum_of(&nodes)).try_acquire("k").await;
        assert!(matches!(result, Ok(None)), "{latencies:?}: {result:?}");
        assert!(quorum_of(&nodes).inspect(&key()).await.unwrap().is_locked());
    }
}

#[tokio::test(start_paused = true)]
async fn slow_node_decides_a_split_vote() {
    for latencies in LATENCY_ORDERS {
        let (nodes, _runtime) = nodes_with_latencies(latencies);
        nodes[0].restart(secs(30));
        let locker = Locker::new(quorum_of(&nodes));

        for _ in 0..3 {
            let result = locker.lock("k").fail_fast().await;
            result.unwrap_or_else(|error| panic!("{latencies:?}: {error}")).finish().await.unwrap();
        }
    }
}

/// A process that has crashed left a vote at the first node, so the other two are needed.
#[tokio::test(start_paused = true)]
async fn waiter_notices_that_a_slow_node_has_recovered() {
    for outage in [Outage::Paused, Outage::Refusing] {
        let (nodes, runtime) = nodes_with_latencies([0, 0, 30]);
        let quorum = quorum_of(&nodes);
        expect_granted(nodes[0].try_acquire(&new_request(&quorum)).await);
        nodes[2].fail(outage);

        let waiting = tokio::spawn(Locker::new(quorum).acquire("k"));
        runtime.sleep(secs(2)).await;

        nodes[2].recover();
        runtime.sleep(secs(2)).await;
        assert!(waiting.is_finished(), "{outage:?}: the waiter is blocked by the stale vote");
        waiting.await.unwrap().unwrap().finish().await.unwrap();
    }
}

/// The first attempt is dropped at every stage. A leftover vote would block the retry for 10 s.
#[tokio::test(start_paused = true)]
async fn dropped_try_acquire_does_not_block_its_retry() {
    for (needs_all, dropped_after) in [false, true]
        .into_iter()
        .flat_map(|needs_all| (1..200).step_by(10).map(move |millis| (needs_all, ms(millis))))
    {
        let (nodes, runtime) = nodes_with_latencies([20, 30, 40]);
        let all = QuorumBackend::all(nodes.clone()).unwrap();
        let quorum = if needs_all { all } else { quorum_of(&nodes) };
        let request = new_request(&quorum);

        let with_timeout = Timeout::new(quorum.clone(), dropped_after).unwrap();
        let _granted_or_dropped = with_timeout.try_acquire(&request).await;
        let retried = quorum.try_acquire(&request).await;
        assert!(matches!(retried, Ok(TryAcquire::Granted(_))), "{dropped_after:?}: {retried:?}");
        runtime.sleep(secs(1)).await;
        assert!(node_tokens(&nodes).await.iter().all(Option::is_some), "{dropped_after:?}");

        quorum.release(&key(), request.id()).await.unwrap().or_lost().unwrap();
        runtime.sleep(secs(1)).await;
        assert_eq!(node_tokens(&nodes).await, [None; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_try_acquire_with_same_id_keeps_all_votes() {
    let (nodes, runtime) = nodes_with_latencies([20, 30, 40]);
    let quorum = quorum_of(&nodes);
    let request = new_request(&quorum);
    let later = async {
        runtime.sleep(ms(25)).await;
        quorum.try_acquire(&request).await
    };

    expect_granted(tokio::join!(quorum.try_acquire(&request), later).0);
    runtime.sleep(secs(1)).await;
    assert!(node_tokens(&nodes).await.iter().all(Option::is_some));
}

#[tokio::test(start_paused = true)]
async fn outage_error_does_not_name_a_healthy_node() {
    for latencies in LATENCY_ORDERS {
        let (nodes, _runtime) = nodes_with_latencies(latencies);
        nodes[..2].iter().for_each(|node| node.fail(Outage::Refusing));

        let error = Locker::new(quorum_of(&nodes)).try_acquire("k").await.unwrap_err();
        assert!(!error.to_string().contains("node 3"), "{latencies:?}: {error}");
        assert_eq!(node_tokens(&nodes).await, [None; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_keeps_waiting_until_a_majority_recovers() {
    for outage in [Outage::Paused, Outage::Refusing] {
        let (nodes, runtime) = nodes_with_latencies([0; 3]);
        let all = QuorumBackend::all(nodes.clone()).unwrap();

        for locker in [quorum_of(&nodes), all].map(Locker::new) {
            nodes[..2].iter().for_each(|node| node.fail(outage));
            let error = locker.lock("k").wait(secs(1)).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");

            let waiting = tokio::spawn(locker.acquire("k"));
            runtime.sleep(secs(2)).await;
            nodes.iter().for_each(Node::recover);
            waiting.await.unwrap().unwrap().finish().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lease_with_a_bare_majority_survives_losing_a_voter() {
    for (latencies, outage) in LATENCY_ORDERS
        .into_iter()
        .flat_map(|order| [(order, Outage::Paused), (order, Outage::Refusing)])
    {
        let (nodes, runtime) = nodes_with_latencies(latencies);
        nodes[0].fail(Outage::Refusing);
        let guard = Locker::new(quorum_of(&nodes)).lock("k").keep_alive().await.unwrap();
        runtime.sleep(ms(100)).await;

        nodes[0].recover();
        nodes[1].fail(outage);

        // The waiters' attempts repeatedly take the vote that the lease lacks.
        let wait =
            |_| tokio::spawn(Locker::new(quorum_of(&nodes)).lock("k").wait(secs(40)).acquire());
        for waiter in (0..8).map(wait).collect::<Vec<_>>() {
            assert!(waiter.await.unwrap().unwrap_err().is_contended());
        }
        assert!(guard.is_valid(), "{latencies:?}, {outage:?}");

        runtime.sleep(secs(1)).await;
        assert!(node_tokens(&nodes).await[0] >= Some(guard.token()));
        guard.finish().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn vote_granted_after_expiry_does_not_revive_the_lease() {
    let (nodes, runtime) = nodes_with_latencies([0; 3]);
    let quorum = quorum_of(&nodes);
    let rival = quorum_of(&nodes[..]);
    nodes[0].fail(Outage::Refusing);
    let lease = new_request(&quorum);
    expect_granted(quorum.try_acquire(&lease).await);
    runtime.sleep(secs(9)).await;

    nodes[0].recover();
    nodes[1].fail(Outage::Refusing);

    // The extension reaches the first node at once, the request for its vote after 2 s.
    nodes[0].set_latency(ms(10));
    let slow_down = async {
        runtime.sleep(ms(5)).await;
        nodes[0].set_latency(secs(4));
    };
    let key = key();
    let (extended, ()) = tokio::join!(quorum.extend(&key, lease.id(), lease.ttl()), slow_down);
    extended.unwrap_err();

    nodes[0].set_latency(ms(0));
    nodes[1].recover();
    runtime.sleep(ms(600)).await;
    let between = new_request(&rival);
    assert!(matches!(rival.try_acquire(&between).await, Ok(TryAcquire::Granted(_))));
    rival.release(&key, between.id()).await.unwrap();

    runtime.sleep(secs(4)).await;
    assert!(matches!(node_tokens(&nodes).await[..], [Some(_), None, Some(_)]));
    assert_eq!(quorum.extend(&key, lease.id(), lease.ttl()).await.unwrap(), Extension::Lost);
}

#[tokio::test(start_paused = true)]
async fn node_that_refused_the_connection_gets_no_release() {
    let (nodes, runtime) = nodes_with_latencies([0, 2, 2]);
    nodes[0].fail(Outage::Refusing);
    let locker = Locker::new(quorum_of(&nodes));

    for _ in 0..100 {
        locker.acquire("k").await.unwrap().finish().await.unwrap();
    }
    runtime.sleep(secs(5)).await;
    assert_eq!(nodes[0].calls(), 100, "one request for each lock");
}

#[tokio::test(start_paused = true)]
async fn missed_releases_are_retried_by_one_task() {
    let (nodes, runtime) = nodes_with_latencies([0; 3]);
    let locker = Locker::new(quorum_of(&nodes));
    let guards = futures::future::join_all((0..300).map(|n| locker.acquire(format!("k{n}")))).await;

    // Let the clock spawn its task that detects suspension, before counting tasks.
    runtime.sleep(secs(2)).await;
    let tasks = Handle::current().metrics().num_alive_tasks();

    nodes[0].fail(Outage::Refusing);
    for guard in guards {
        guard.unwrap().finish().await.unwrap();
    }
    runtime.sleep(ms(10)).await;

    let calls = nodes[0].calls();
    runtime.sleep(secs(10)).await;
    assert!(Handle::current().metrics().num_alive_tasks() <= tasks + 1);
    assert!(nodes[0].calls() - calls < 30, "{}", nodes[0].calls() - calls);

    nodes[0].recover();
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

    let debug_output = format!("{:?}", Locker::new(quorum));
    assert!(debug_output.len() < 200, "{debug_output}");
}
