//! The votes of one try, and what is known of them at each node.

use super::MAX_NODES;
use crate::{
    DriftAllowance, Holder, LeaseId, LockKey, Timestamp, Ttl, backend::AcquireRequest, mutex::Mutex,
};

/// The lease that one try asks each node for. Every try has a new id, because a node never grants
/// an id again that was released, and so nothing of one try carries over to the next.
#[derive(Debug)]
pub(super) struct Vote {
    pub(super) id: LeaseId,
    pub(super) key: LockKey,
    pub(super) holder: Holder,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    nodes: [AtNode; MAX_NODES],
    /// Whether the vote is being released. No node is asked for it from then on.
    withdrawn: bool,
    /// Whether the try that asked for the vote has returned, or was dropped.
    try_has_ended: bool,
    /// When the longest ttl that was sent to a node runs out.
    expires: Timestamp,
    /// Until when a majority, if there was one, certainly has the vote.
    valid_until: Timestamp,
}

#[derive(Clone, Copy, Debug, Default)]
struct AtNode {
    /// How many requests for the vote were sent, but for those that certainly had no effect.
    requests: u32,
    /// Whether the node has the lease's token, and has voted without a break since a time when
    /// the lease was valid.
    confirmed: bool,
    /// Whether the node had the vote, and has released it.
    released: bool,
}

impl Vote {
    /// The vote of a try that begins `now`.
    pub(super) fn new(id: LeaseId, request: &AcquireRequest, now: Timestamp) -> Self {
        let key = request.key().clone();
        let holder = request.holder().clone();
        let vote = Self { id, key, holder, state: Mutex::default() };
        vote.record_sent_ttl(now, request.ttl());
        vote.record_majority_ttl(now, request.ttl());
        vote
    }

    /// Notes that this ttl is sent to a node `now`.
    pub(super) fn record_sent_ttl(&self, now: Timestamp, ttl: Ttl) {
        let mut state = self.state.lock();
        state.expires = state.expires.max(now + ttl.get());
    }

    /// Notes that a majority keeps the vote for this ttl, which was sent no earlier than `since`.
    pub(super) fn record_majority_ttl(&self, since: Timestamp, ttl: Ttl) {
        let mut state = self.state.lock();
        let drift = DriftAllowance::default();
        state.valid_until = state.valid_until.max(drift.valid_until(since, ttl));
    }

    pub(super) fn expires(&self) -> Timestamp {
        self.state.lock().expires
    }

    pub(super) fn valid_until(&self) -> Timestamp {
        self.state.lock().valid_until
    }

    /// Notes that a request is about to be sent. False if it must not be: the vote was withdrawn.
    pub(super) fn request_at(&self, node: usize) -> bool {
        let mut state = self.state.lock();
        if !state.withdrawn {
            state.nodes[node].requests += 1;
        }
        !state.withdrawn
    }

    /// Notes that a request had no effect: it was refused, or never sent.
    pub(super) fn no_effect_at(&self, node: usize) {
        self.state.lock().nodes[node].requests -= 1;
    }

    /// Whether the node was asked for the vote, and may have given it.
    pub(super) fn may_be_at(&self, node: usize) -> bool {
        self.state.lock().nodes[node].requests > 0
    }

    pub(super) fn set_confirmed_at(&self, node: usize, confirmed: bool) {
        self.state.lock().nodes[node].confirmed = confirmed;
    }

    pub(super) fn is_confirmed_at(&self, node: usize) -> bool {
        self.state.lock().nodes[node].confirmed
    }

    pub(super) fn end_try(&self) {
        self.state.lock().try_has_ended = true;
    }

    pub(super) fn has_try_ended(&self) -> bool {
        self.state.lock().try_has_ended
    }

    pub(super) fn withdraw(&self) {
        self.state.lock().withdrawn = true;
    }

    pub(super) fn is_withdrawn(&self) -> bool {
        self.state.lock().withdrawn
    }

    pub(super) fn set_released_at(&self, node: usize) {
        self.state.lock().nodes[node].released = true;
    }

    pub(super) fn is_released_at(&self, node: usize) -> bool {
        self.state.lock().nodes[node].released
    }
}
