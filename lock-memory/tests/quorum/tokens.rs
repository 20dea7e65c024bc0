//! Tokens grow though the clocks of the nodes differ.

use std::sync::Arc;

use leasehold::{LockBackend as _, Runtime};

use crate::{
    node::{Away, Node},
    support::{drifting, granted, key, ms, quorum, request, secs},
};

/// How many of 200 tokens were not greater than the one before, with one clock of three 3 s ahead
/// and a node away by turns.
async fn not_grown(spoil: impl Fn(&Node)) -> usize {
    let (runtime, clock) = Runtime::manual(1);
    let node = |ahead| drifting(&runtime, Arc::new(clock.clone()), ahead, 0);
    let nodes = [node(secs(0)), node(secs(3)), node(ms(1))];
    nodes.iter().for_each(spoil);
    let quorum = quorum(&nodes);
    let (mut last, mut not_grown) = (None, 0);
    for round in 0..200 {
        let away = &nodes[round % 3];
        away.go(Away::Refusing);
        let request = request(&quorum);
        let token = granted(quorum.try_acquire(&request).await).token;
        not_grown += usize::from(last >= Some(token));
        last = Some(token);
        quorum.release(&key(), request.id()).await.unwrap();
        away.come_back();
        clock.advance(ms(10)).await;
    }
    not_grown
}

#[tokio::test]
async fn tokens_grow_though_the_clock_of_a_node_is_ahead() {
    assert_eq!(not_grown(|_| {}).await, 0);
    assert!(not_grown(Node::forget_tokens).await > 20, "they would without being written back");
}
