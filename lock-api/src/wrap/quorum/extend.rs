//! Extends a lease at a majority of the nodes, and asks the others to vote for it again.

use std::{future::pending, sync::Arc};

use futures::future::{FutureExt as _, ok};

use super::{
    POLL_BACKOFF, Quorum,
    ballot::raised_or_lost,
    fan_out::{FanOut, NodeCall},
    leases::{AcquisitionId, Lease},
    node::Node,
    node_timeout,
    tally::Tally,
    vote::Vote,
};
use crate::{
    Effect, Extension, Result, Timestamp, Ttl,
    backend::{Raise, TryAcquire, try_until},
};

impl Quorum {
    /// Extends the lease if a majority of the nodes does, and ends it if a majority has lost it.
    ///
    /// A minority that does not have the lease is asked for its votes again: in the background if
    /// the others are enough, and otherwise at once, as long as the lease is valid. So a lease
    /// outlives nodes that are unreachable in turn, but one that is over never comes back.
    pub(super) async fn extend(
        &self,
        acquisition_id: &AcquisitionId,
        lease: &Lease,
        ttl: Ttl,
    ) -> Result<Extension> {
        let vote = &lease.vote;
        let since = self.runtime.now();
        let mut calls = self.broadcast(|node| extend_at(node, Arc::clone(vote), ttl));
        let mut tally = Tally::default();
        let extended_or_lost = |response| match response {
            Extension::Extended => Ok(()),
            Extension::Lost => Err(()),
        };
        self.count(&mut tally, &mut calls, node_timeout(ttl), extended_or_lost).await;

        if tally.no.len() > self.tolerated_failures() {
            // The releases are sent from here: the holder's next request must not pass them, and
            // its own release no longer finds the vote.
            let mut releasing = self.withdraw(&[Arc::clone(vote)]);
            let _ready = releasing.next_responses().now_or_never();
            self.finish_releasing(releasing);
            self.leases.remove_vote(acquisition_id, vote);
            return Ok(Extension::Lost);
        }

        let now = self.runtime.now();
        if tally.yes.len() >= self.needed {
            vote.record_majority_ttl(since, ttl);
            let regaining = self.regain(lease, ttl, &tally, calls.rest(), now);
            regaining.in_background(&self.runtime, ttl.get());
            return Ok(Extension::Extended);
        }

        // Neither response has a majority. The lease is saved only if enough nodes vote for it
        // again while it is still valid.
        let deadline = vote.valid_until().min(now + node_timeout(ttl));
        if tally.yes.len() + tally.no.len() < self.needed || now >= deadline {
            return Err(self.no_quorum(tally, Effect::Unknown));
        }

        let mut regaining = self.regain(lease, ttl, &tally, calls.rest(), deadline);
        let mut regained = Tally { failed: tally.failed, ..Tally::default() };
        self.count(&mut regained, &mut regaining, deadline.since(now), raised_or_lost).await;
        regaining.in_background(&self.runtime, ttl.get());

        if regained.yes.len() < self.needed || self.runtime.now() >= vote.valid_until() {
            return Err(self.no_quorum(regained, Effect::Unknown));
        }
        vote.record_majority_ttl(since, ttl);
        Ok(Extension::Extended)
    }

    /// Makes sure that each node which responds to the extension, in `tally` or later in `rest`,
    /// votes for the lease and has its token.
    fn regain(
        &self,
        lease: &Lease,
        ttl: Ttl,
        tally: &Tally<()>,
        rest: Vec<NodeCall<Extension>>,
        deadline: Timestamp,
    ) -> FanOut<Raise> {
        let extended = tally.yes.iter().map(|(node, ())| (*node, ok(Extension::Extended).boxed()));
        let lost = tally.no.iter().map(|(node, ())| (*node, ok(Extension::Lost).boxed()));
        FanOut::new(extended.chain(lost).chain(rest).map(|(number, extending)| {
            let node = Arc::clone(&self.nodes[number]);
            let lease = lease.clone();
            let call = async move { regain_at(node, extending.await?, lease, ttl, deadline).await };
            (number, call.boxed())
        }))
    }
}

/// Extends the vote at one node. A vote that came too late does not count: before it, another
/// holder may have had a majority.
async fn extend_at(node: Arc<Node>, vote: Arc<Vote>, ttl: Ttl) -> Result<Extension> {
    let response = Arc::clone(&node).extend(Arc::clone(&vote), ttl).await?;
    if response == Extension::Lost {
        vote.set_confirmed_at(node.number(), false);
    }

    let counts = vote.is_confirmed_at(node.number()) || node.runtime.now() < vote.valid_until();
    Ok(if counts { response } else { Extension::Lost })
}

/// Asks a node for its vote if its `response` says that it has none, then writes the token to it.
/// It is asked until the deadline, because each attempt of a rival takes its vote for a moment.
async fn regain_at(
    node: Arc<Node>,
    response: Extension,
    Lease { vote, token }: Lease,
    ttl: Ttl,
    deadline: Timestamp,
) -> Result<Raise> {
    let own = match response {
        Extension::Extended if vote.is_confirmed_at(node.number()) => return Ok(Raise::Raised),
        Extension::Extended => None,
        Extension::Lost => {
            let send = || Arc::clone(&node).vote(Arc::clone(&vote), ttl);
            match try_until(&node.runtime, deadline, &POLL_BACKOFF, pending::<()>, send)
                .await
                .last?
            {
                TryAcquire::Granted(grant) => Some(grant.token),
                TryAcquire::Held(_) => return Ok(Raise::Lost),
            }
        }
    };
    node.raise(vote, own, token).await
}
