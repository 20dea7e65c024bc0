//! Tests many clients that compete for one key.

use std::{sync::Arc, time::Duration};

use leasehold::{
    Clock, Locker, Runtime,
    runtime::{SeededEntropy, SystemClock, TokioSpawn},
};

use crate::{
    node::Outage,
    support::{drifting_node, ms, quorum_of, secs},
};

const CLIENTS: u32 = 8;
const TURNS: u32 = 10;

#[tokio::test(start_paused = true)]
async fn handoffs_stay_fast_with_two_of_five_nodes_paused() {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let entropy = Arc::new(SeededEntropy::new(1));
    let runtime = Runtime::new(Arc::clone(&clock), entropy, Arc::new(TokioSpawn));

    let node = |_| drifting_node(&runtime, Arc::clone(&clock), Duration::ZERO, 0);
    let nodes: Vec<_> = (0..5).map(node).collect();
    nodes.iter().for_each(|node| node.set_latency(ms(2)));
    nodes[0].fail(Outage::Paused);
    nodes[3].fail(Outage::Paused);

    let mut clients = Vec::new();
    for _client in 0..CLIENTS {
        let locker = Locker::new(quorum_of(&nodes));
        clients.push(tokio::spawn(async move {
            for _turn in 0..TURNS {
                let guard = locker.lock("k").wait(secs(30)).await.unwrap();
                guard.release().await.unwrap().or_lost().unwrap();
            }
        }));
    }
    for client in clients {
        client.await.unwrap();
    }

    // A turn takes at least 6 ms. Waiting for a paused node would add up to 500 ms.
    let per_turn = runtime.now().since(leasehold::Timestamp::ORIGIN) / (CLIENTS * TURNS);
    assert!(per_turn < ms(50), "{per_turn:?}");
}
