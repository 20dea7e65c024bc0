//! One try to get a lease: asks the nodes for their votes, then writes the token back to them.

use std::{sync::Arc, time::Duration};

use futures::future::FutureExt as _;

use super::{
    Quorum,
    fan_out::FanOut,
    leases::{AcquisitionId, Lease, given_up},
    node_timeout,
    tally::Tally,
    vote::Vote,
};
use crate::{
    Contention, ContentionReason, Effect, FencingToken, Result, Ttl,
    backend::{AcquireRequest, Grant, Raise, TryAcquire},
};

/// How many holders a [`Contention`] names at most.
const NAMED_HOLDERS: usize = 5;

/// One try to get a lease.
pub(super) struct Ballot<'a> {
    quorum: &'a Quorum,
    /// The acquisition that this try belongs to: its id, and its key.
    pub(super) acquisition_id: &'a AcquisitionId,
    pub(super) vote: Arc<Vote>,
    pub(super) ttl: Ttl,
}

impl<'a> Ballot<'a> {
    pub(super) fn new(
        quorum: &'a Quorum,
        acquisition_id: &'a AcquisitionId,
        request: &AcquireRequest,
    ) -> Self {
        let vote = Arc::new(Vote::new(quorum.runtime.lease_id(), request, quorum.runtime.now()));
        quorum.leases.add_vote(acquisition_id, Arc::clone(&vote));
        Self { quorum, acquisition_id, vote, ttl: request.ttl() }
    }

    /// Asks all nodes for their votes, then writes the token back to them. The lease is granted if
    /// a majority voted, and a majority has the token.
    pub(super) async fn run(self) -> Result<TryAcquire> {
        let Self { quorum, ref vote, ttl, .. } = self;
        let since = quorum.runtime.now();

        // First round: collect the votes.
        let mut calls = quorum.broadcast(|node| node.vote(Arc::clone(vote), ttl));
        let mut votes = Tally::default();
        let granted = |response| match response {
            TryAcquire::Granted(grant) => Ok(grant.token),
            TryAcquire::Held(held) => Err(held),
        };
        // Rivals may have split the votes. Then each must give its own back soon, so an unreachable
        // node is not waited for.
        let has_quorum =
            quorum.count_majority(&mut votes, &mut calls, node_timeout(ttl), granted).await;
        if votes.yes.len() < quorum.needed {
            // The other responses still show whether there is anything to release.
            calls.in_background(&quorum.runtime, ttl.get());
            return self.too_few_votes(votes, has_quorum).await;
        }

        // Second round: write the greatest token back. Every later majority then has a node that
        // grants only greater ones.
        let greatest = votes.yes.iter().map(|(_, token)| *token).max();
        let token = greatest.unwrap_or(FencingToken::MIN);
        let node_and_vote = |number: usize| (Arc::clone(&quorum.nodes[number]), Arc::clone(vote));
        let early = votes.yes.iter().map(|(number, own)| {
            let (node, vote) = node_and_vote(*number);
            (*number, node.raise(vote, Some(*own), token).boxed())
        });
        // Nodes that vote late get the token, too.
        let late = calls.rest().into_iter().map(|(number, voting)| {
            let (node, vote) = node_and_vote(number);
            let call = async move {
                match voting.await? {
                    TryAcquire::Granted(grant) => node.raise(vote, Some(grant.token), token).await,
                    TryAcquire::Held(_) => Ok(Raise::Lost),
                }
            };
            (number, call.boxed())
        });

        let mut raising = FanOut::new(early.chain(late));
        let mut raised = Tally { failed: votes.failed, ..Tally::default() };
        raised.no.extend(votes.no.iter().map(|(node, _)| (*node, ())));
        quorum.count(&mut raised, &mut raising, node_timeout(ttl), raised_or_lost).await;
        raising.in_background(&quorum.runtime, ttl.get());

        if raised.yes.len() < quorum.needed {
            let effect = self.roll_back(|node| raised.has_accepted(node)).await;
            return Err(quorum.no_quorum(raised, effect));
        }

        if self.win(token, raised.yes.iter().map(|(node, ())| *node)).is_none() {
            return Err(given_up(self.roll_back(|node| raised.has_accepted(node)).await));
        }
        Ok(TryAcquire::Granted(Grant { token, ttl, since }))
    }

    /// Notes that the acquisition has a lease from now on, by the votes of these nodes. `None` if
    /// it was given up in the meantime.
    pub(super) fn win(
        &self,
        token: FencingToken,
        voters: impl Iterator<Item = usize>,
    ) -> Option<Lease> {
        voters.for_each(|node| self.vote.set_confirmed_at(node, true));
        let lease = Lease { vote: Arc::clone(&self.vote), token };
        self.quorum.leases.record_win(self.acquisition_id, lease.clone()).then_some(lease)
    }

    /// Releases the votes, because they are too few, and returns who has the others.
    async fn too_few_votes(
        &self,
        votes: Tally<FencingToken, Contention>,
        has_quorum: bool,
    ) -> Result<TryAcquire> {
        let effect = self.roll_back(|node| votes.has_accepted(node)).await;
        if !has_quorum {
            return Err(self.quorum.no_quorum(votes, effect));
        }

        let missing = self.quorum.needed - votes.yes.len();
        let held = votes.no.into_iter().map(|(_, held)| held).collect();
        Ok(TryAcquire::Held(contention(held, missing)))
    }

    /// Releases the votes, and waits for the nodes that are `awaited`. The effect of the attempt
    /// is unknown unless every node that may have voted has responded by then.
    pub(super) async fn roll_back(&self, awaited: impl Fn(usize) -> bool) -> Effect {
        let Self { quorum, acquisition_id, vote, ttl } = self;
        let mut releasing = quorum.withdraw(&[Arc::clone(vote)]);
        let mut released = 0;

        let now = quorum.runtime.now();
        loop {
            // The releases are sent even if no response is awaited.
            let waits = releasing.pending().any(&awaited);
            let deadline = if waits { now + node_timeout(*ttl) } else { now };
            let responses = releasing.responses(&quorum.runtime, deadline).await;
            if responses.is_empty() {
                break;
            }
            released += responses.iter().filter(|(_, response)| response.is_ok()).count();
        }
        quorum.finish_releasing(releasing);

        // The vote is forgotten only once a majority has released it. Until then it may keep the
        // key taken, so the next try or release must withdraw it again.
        if released >= quorum.needed {
            quorum.leases.remove_vote(acquisition_id, vote);
        }
        if released == quorum.nodes.len() { Effect::None } else { Effect::Unknown }
    }
}

impl Drop for Ballot<'_> {
    fn drop(&mut self) {
        self.vote.end_try();
    }
}

pub(super) const fn raised_or_lost(response: Raise) -> Result<(), ()> {
    match response {
        Raise::Raised => Ok(()),
        Raise::Lost => Err(()),
    }
}

/// Combines the nodes' responses. The request can succeed once `missing` of them grant the key.
fn contention(mut held: Vec<Contention>, missing: usize) -> Contention {
    held.sort_by_key(|held| held.retry_after.unwrap_or(Duration::MAX));

    let mut holders = Vec::new();
    for holder in held.iter().flat_map(|held| &held.holders) {
        if !holders.contains(holder) && holders.len() < NAMED_HOLDERS {
            holders.push(holder.clone());
        }
    }

    Contention {
        reason: held.iter().map(|held| held.reason).min().unwrap_or(ContentionReason::Lease),
        retry_after: held.get(missing - 1).and_then(|held| held.retry_after),
        holders,
        held_for: held.iter().find(|held| !held.holders.is_empty()).and_then(|held| held.held_for),
    }
}
