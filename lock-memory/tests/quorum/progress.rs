//! A busy key on nodes of unequal latency, of which a minority may be down: it is handed on without
//! long pauses, no call fails, and no vote is left.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use leasehold::{Locker, Runtime, Timestamp, runtime::SeededEntropy};

use crate::{
    node::{Away, Node},
    searches::seeds,
    support::{ms, quorum, secs, tokens},
};

const LATENCIES: [u64; 6] = [0, 2, 2, 12, 40, 120];
const CROWDS: [usize; 4] = [2, 6, 16, 16];
const TURNS: usize = 2;
/// Far below the default ttl, for which a vote that was left behind blocks the key.
const LONGEST_PAUSE: Duration = secs(3);

fn pick<T: Copy>(runtime: &Runtime, from: &[T]) -> T {
    let mut byte = [0];
    runtime.entropy().fill(&mut byte);
    from[usize::from(byte[0]) % from.len()]
}

/// Nodes with random latencies, and a description of them. A minority is up, stopped or refusing.
fn nodes(runtime: &Runtime) -> (Vec<Node>, String) {
    let count = pick(runtime, &[3, 3, 5]);
    let nodes: Vec<_> = (0..count).map(|_| Node::new(runtime.clone(), runtime.clone())).collect();
    let latencies: Vec<_> = nodes.iter().map(|_| ms(pick(runtime, &LATENCIES))).collect();
    nodes.iter().zip(&latencies).for_each(|(node, latency)| node.answer_after(*latency));
    let mut setting = format!("{latencies:?}");
    for _ in 0..count / 2 {
        let node = pick(runtime, &[0, 1, 2, 3, 4][..count]);
        if let Some(away) = pick(runtime, &[None, Some(Away::Stopped), Some(Away::Refusing)]) {
            nodes[node].go(away);
            setting += &format!(", {node} is {away:?}");
        }
    }
    (nodes, setting)
}

async fn take_turns(locker: Locker, holds: &Mutex<Vec<(Timestamp, Timestamp)>>, setting: &str) {
    let runtime = locker.runtime();
    for _ in 0..TURNS {
        let tried = locker.try_acquire("k").await;
        let guard = match tried.unwrap_or_else(|error| panic!("{setting}: {error}")) {
            Some(guard) => guard,
            None => {
                let waited = locker.lock("k").wait(secs(120)).await;
                waited.unwrap_or_else(|error| panic!("{setting}: {error}"))
            }
        };
        let from = runtime.now();
        runtime.sleep(ms(pick(runtime, &[10, 10, 300]))).await;
        holds.lock().unwrap().push((from, runtime.now()));
        guard.finish().await.unwrap_or_else(|error| panic!("{setting}: {error}"));
        // The next holder is one who waited.
        runtime.sleep(LONGEST_PAUSE / 3).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_key_is_handed_on_and_all_nodes_end_empty() {
    for seed in seeds(20) {
        let runtime = Runtime::tokio().with_entropy(Arc::new(SeededEntropy::new(seed)));
        let (nodes, setting) = nodes(&runtime);
        let crowd = pick(&runtime, &CROWDS);
        let setting = format!("seed {seed}: {crowd} clients, {setting}");
        let (holds, mut free_since) = (Mutex::default(), runtime.now());
        let clients = (0..crowd).map(|_| {
            // Each is nearer to other nodes, so requests that cross split the votes.
            let far = |node: &Node| node.farther_by(ms(pick(&runtime, &[0, 0, 2, 12])));
            let nodes: Vec<_> = nodes.iter().map(far).collect();
            take_turns(Locker::new(quorum(&nodes)), &holds, &setting)
        });
        join_all(clients).await;

        for (from, until) in holds.into_inner().unwrap() {
            assert!(from >= free_since, "{setting}: two holders");
            let pause = from.since(free_since);
            assert!(pause < LONGEST_PAUSE, "{setting}: nobody had the key for {pause:?}");
            free_since = until;
        }
        nodes.iter().for_each(Node::come_back);
        runtime.sleep(LONGEST_PAUSE).await;
        let left = tokens(&nodes).await;
        assert!(left.iter().all(Option::is_none), "{setting}: {left:?}");
    }
}
