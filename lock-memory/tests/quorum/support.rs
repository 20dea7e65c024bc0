//! Shared helpers that build nodes, quorums and requests.

use std::{sync::Arc, time::Duration};

use leasehold::{
    Clock, FencingToken, LockBackend, LockKey, Runtime, Ttl, VirtualClock,
    backend::{AcquireRequest, Grant, TryAcquire},
    runtime::{SeededEntropy, TokioSpawn},
    wrap::QuorumBackend,
};

use crate::node::{DriftingClock, Node};

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(crate) fn ttl(duration: Duration) -> Ttl {
    Ttl::new(duration).unwrap()
}

pub(crate) fn key() -> LockKey {
    LockKey::new("k").unwrap()
}

/// Creates nodes that share a manual clock with their clients.
pub(crate) fn manual_nodes(count: usize, seed: u64) -> (Vec<Node>, VirtualClock) {
    let (runtime, clock) = Runtime::manual(seed);
    let node = |_| Node::new(runtime.clone(), runtime.clone());
    ((0..count).map(node).collect(), clock)
}

/// Creates a node whose clock is ahead of the clients' clock, and runs faster.
pub(crate) fn drifting_node(
    runtime: &Runtime,
    clock: Arc<dyn Clock>,
    ahead: Duration,
    faster_ppm: u32,
) -> Node {
    let node_clock = DriftingClock { clock, ahead, faster_ppm };
    let entropy = Arc::new(SeededEntropy::new(0));
    Node::new(runtime.clone(), Runtime::new(Arc::new(node_clock), entropy, Arc::new(TokioSpawn)))
}

pub(crate) fn quorum_of(nodes: &[Node]) -> QuorumBackend {
    QuorumBackend::new(nodes.to_vec()).unwrap()
}

/// An exclusive request for `k`, with a new lease id and a TTL of 10 s.
pub(crate) fn new_request(quorum: &QuorumBackend) -> AcquireRequest {
    AcquireRequest::new(key(), quorum.runtime().lease_id(), ttl(secs(10)))
}

#[track_caller]
pub(crate) fn expect_granted(outcome: leasehold::Result<TryAcquire>) -> Grant {
    match outcome.unwrap() {
        TryAcquire::Granted(grant) => grant,
        TryAcquire::Held(held) => panic!("held: {held}"),
    }
}

/// The token of each node's lease on `k`, if it has one.
pub(crate) async fn node_tokens(nodes: &[Node]) -> Vec<Option<FencingToken>> {
    let mut tokens = Vec::new();
    for node in nodes {
        let state = node.data().inspect(&key()).await.unwrap();
        tokens.push(state.leases.first().map(|lease| lease.token));
    }
    tokens
}
