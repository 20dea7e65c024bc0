//! Tests that tokens increase despite clock skew between nodes.

use std::sync::Arc;

use leasehold::{LockBackend as _, Runtime};

use crate::{
    node::{Node, Outage},
    support::{drifting_node, expect_granted, key, ms, new_request, quorum_of, secs},
};

/// Counts how many of 200 tokens fail to exceed the previous one. One of three clocks is 3 s ahead,
/// and the nodes are down in turn.
async fn count_regressions(configure: impl Fn(&Node)) -> usize {
    let (runtime, clock) = Runtime::manual(1);
    let node = |ahead| drifting_node(&runtime, Arc::new(clock.clone()), ahead, 0);
    let nodes = [node(secs(0)), node(secs(3)), node(ms(1))];
    nodes.iter().for_each(configure);
    let quorum = quorum_of(&nodes);

    let mut last = None;
    let mut regressions = 0;
    for round in 0..200 {
        let down = &nodes[round % 3];
        down.fail(Outage::Refusing);

        let request = new_request(&quorum);
        let token = expect_granted(quorum.try_acquire(&request).await).token;
        regressions += usize::from(last >= Some(token));
        last = Some(token);

        quorum.release(&key(), request.id()).await.unwrap();
        down.recover();
        clock.advance(ms(10)).await;
    }
    regressions
}

#[tokio::test]
async fn tokens_increase_although_one_clock_is_ahead() {
    assert_eq!(count_regressions(|_| {}).await, 0);
    assert!(
        count_regressions(Node::forget_tokens).await > 20,
        "tokens must regress without write-back"
    );
}
