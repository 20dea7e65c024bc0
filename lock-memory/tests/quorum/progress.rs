//! Tests a contended key on nodes of unequal latency, of which a minority may be down. Handoffs
//! must be prompt, no call may fail, and no vote may remain.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use leasehold::{Locker, Runtime, Timestamp, runtime::SeededEntropy};

use crate::{
    node::{Node, Outage},
    searches::seeds,
    support::{ms, node_tokens, quorum_of, secs},
};

const LATENCIES: [u64; 6] = [0, 2, 2, 12, 40, 120];
const CLIENT_COUNTS: [usize; 4] = [2, 6, 16, 16];
const TURNS: usize = 2;
/// Far below the default TTL, for which a leftover vote would block the key.
const MAX_IDLE_TIME: Duration = secs(3);

fn pick<T: Copy>(runtime: &Runtime, from: &[T]) -> T {
    let mut byte = [0];
    runtime.entropy().fill(&mut byte);
    from[usize::from(byte[0]) % from.len()]
}

/// Returns nodes with random latencies, and their description. A minority may be down.
fn random_nodes(runtime: &Runtime) -> (Vec<Node>, String) {
    let count = pick(runtime, &[3, 3, 5]);
    let nodes: Vec<_> = (0..count).map(|_| Node::new(runtime.clone(), runtime.clone())).collect();
    let latencies: Vec<_> = nodes.iter().map(|_| ms(pick(runtime, &LATENCIES))).collect();
    nodes.iter().zip(&latencies).for_each(|(node, latency)| node.set_latency(*latency));

    let mut scenario = format!("{latencies:?}");
    for _ in 0..count / 2 {
        let node = pick(runtime, &[0, 1, 2, 3, 4][..count]);
        if let Some(outage) = pick(runtime, &[None, Some(Outage::Paused), Some(Outage::Refusing)]) {
            nodes[node].fail(outage);
            scenario += &format!(", {node} is {outage:?}");
        }
    }
    (nodes, scenario)
}

async fn take_turns(locker: Locker, holds: &Mutex<Vec<(Timestamp, Timestamp)>>, scenario: &str) {
    let runtime = locker.runtime();
    for _ in 0..TURNS {
        let result = locker.try_acquire("k").await;
        let guard = match result.unwrap_or_else(|error| panic!("{scenario}: {error}")) {
            Some(guard) => guard,
            None => {
                let waited = locker.lock("k").wait(secs(120)).await;
                waited.unwrap_or_else(|error| panic!("{scenario}: {error}"))
            }
        };

        let from = runtime.now();
        runtime.sleep(ms(pick(runtime, &[10, 10, 300]))).await;
        holds.lock().unwrap().push((from, runtime.now()));
        guard.finish().await.unwrap_or_else(|error| panic!("{scenario}: {error}"));

        // Stay out of the race, so that a waiter becomes the next holder.
        runtime.sleep(MAX_IDLE_TIME / 3).await;
    }
}

#[tokio::test(start_paused = true)]
async fn contended_key_is_handed_off_promptly_and_leaves_no_votes() {
    for seed in seeds(20) {
        let runtime = Runtime::tokio().with_entropy(Arc::new(SeededEntropy::new(seed)));
        let (nodes, scenario) = random_nodes(&runtime);
        let client_count = pick(&runtime, &CLIENT_COUNTS);
        let scenario = format!("seed {seed}: {client_count} clients, {scenario}");

        let holds = Mutex::default();
        let mut free_since = runtime.now();
        let clients = (0..client_count).map(|_| {
            // Each client has different latencies, so concurrent requests split the votes.
            let add_latency =
                |node: &Node| node.with_extra_latency(ms(pick(&runtime, &[0, 0, 2, 12])));
            let nodes: Vec<_> = nodes.iter().map(add_latency).collect();
            take_turns(Locker::new(quorum_of(&nodes)), &holds, &scenario)
        });
        join_all(clients).await;

        for (from, until) in holds.into_inner().unwrap() {
            assert!(from >= free_since, "{scenario}: two holders");
            let idle_time = from.since(free_since);
            assert!(idle_time < MAX_IDLE_TIME, "{scenario}: the key was idle for {idle_time:?}");
            free_since = until;
        }

        nodes.iter().for_each(Node::recover);
        runtime.sleep(MAX_IDLE_TIME).await;
        let leftover_votes = node_tokens(&nodes).await;
        assert!(leftover_votes.iter().all(Option::is_none), "{scenario}: {leftover_votes:?}");
    }
}
