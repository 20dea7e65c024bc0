//! Extends a lease at a majority of the nodes, and releases it at all of them.

use std::{sync::Arc, time::Duration};

use futures::future::{BoxFuture, try_join_all};

use super::{
    LONGEST_PATIENCE, Quorum,
    asked::{Asked, Question},
    ballot::raise,
    leases::{Lease, Place, State},
    patience,
    tally::Tally,
};
use crate::{
    AcquireRequest, Effect, Extension, LeaseId, LockBackend, Raise, Release, Result, Timestamp,
    TryAcquire, Ttl, time::timeout_at,
};

/// The pauses before a node that can't be reached is asked again to release a vote.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

impl Quorum {
    /// Extends the lease if a majority of the nodes does. Then the other nodes are asked for their votes again, which count from the next
    /// extension on. So a lease survives if nodes lose it one after the other, but a lease that is over never comes back.
    pub(super) async fn extend(
        self: &Arc<Self>,
        place: &Place,
        lease: &Lease,
        ttl: Ttl,
    ) -> Result<Extension> {
        let vote = AcquireRequest::new(place.1.clone(), lease.vote, ttl);
        let vote = vote.with_holder(lease.holder.clone());
        let mut asked = self.ask(|node| {
            let vote = vote.clone();
            async move { node.extend(vote.key(), vote.id(), vote.ttl()).await }
        });
        let mut tally = Tally::default();
        let sort = |answer| match answer {
            Extension::Extended => Ok(()),
            Extension::Lost => Err(()),
        };
        self.count(&mut tally, &mut asked, patience(ttl), sort).await;
        if tally.yes.len() >= self.needed {
            self.leases.extended(place, ttl.get());
            self.restore_votes(place, lease, &vote, &tally, asked.rest());
            return Ok(Extension::Extended);
        }
        if tally.no.len() > self.dispensable() {
            self.leases.returned(place, lease.vote);
            let until = self.runtime.now() + ttl.get();
            let asked = self.give_back(&vote, |_| true);
            self.keep_releasing(0..self.nodes.len(), asked, place, &[lease.vote], until);
            return Ok(Extension::Lost);
        }
        Err(self.unanswered(tally, Effect::Unknown))
    }

    /// Asks every node, in the background, to vote for the lease again if it no longer does, and writes the token to it.
    fn restore_votes(
        self: &Arc<Self>,
        place: &Place,
        lease: &Lease,
        vote: &AcquireRequest,
        tally: &Tally<()>,
        rest: Vec<Question<Extension>>,
    ) {
        let ready =
            |answer: Extension| -> BoxFuture<'static, _> { Box::pin(async move { Ok(answer) }) };
        let extended = tally.yes.iter().filter(|(node, ())| !lease.raised.has(*node));
        let extended = extended.map(|(node, ())| (*node, ready(Extension::Extended)));
        let lost = tally.no.iter().map(|(node, ())| (*node, ready(Extension::Lost)));
        let questions = extended.chain(lost).chain(rest).map(|(node, answer)| {
            let (quorum, place, lease, vote) =
                (Arc::clone(self), place.clone(), lease.clone(), vote.clone());
            let question: BoxFuture<'static, _> = Box::pin(async move {
                let answer = answer.await?;
                quorum.win_over(node, answer, &place, &lease, &vote).await
            });
            (node, question)
        });
        self.note_raised(Asked::new(questions), place, vote.ttl());
    }

    /// Asks a node for its vote again if its `answer` says that it has lost the lease, then writes the token to it.
    async fn win_over(
        &self,
        node: usize,
        answer: Extension,
        place: &Place,
        lease: &Lease,
        vote: &AcquireRequest,
    ) -> Result<Raise> {
        let voter = &*self.nodes[node];
        let own = match answer {
            Extension::Extended if lease.raised.has(node) => return Ok(Raise::Raised),
            Extension::Extended => None,
            Extension::Lost => {
                if !matches!(self.leases.state(place), State::Held(now) if now.vote == lease.vote) {
                    return Ok(Raise::Lost);
                }
                match voter.try_acquire(vote).await? {
                    TryAcquire::Granted(grant) => Some(grant.token),
                    TryAcquire::Held(_) => return Ok(Raise::Lost),
                }
            }
        };
        raise(voter, vote, own, lease.token).await
    }

    /// Notes, in the background, each node that answers that it has the token of this lease.
    pub(super) fn note_raised(self: &Arc<Self>, raising: Asked<Raise>, place: &Place, ttl: Ttl) {
        let (quorum, place) = (Arc::clone(self), place.clone());
        raising.in_background(&self.runtime, ttl.get(), move |node, answer| {
            if matches!(answer, Ok(Raise::Raised)) {
                quorum.leases.raised(&place, node);
            }
        });
    }

    /// Has these nodes release votes in the background, and asks each node again until it answers or the votes have run out. Otherwise a
    /// node that could not be reached for a moment would refuse the key to everybody until then. `asked` has the releases that were sent
    /// before, and may still be answered. Without an executor nothing is repeated.
    pub(super) fn keep_releasing(
        self: &Arc<Self>,
        nodes: impl IntoIterator<Item = usize>,
        asked: Asked<Release>,
        place: &Place,
        votes: &[LeaseId],
        until: Timestamp,
    ) {
        let mut asked = asked.rest();
        if !self.runtime.can_spawn() {
            return;
        }
        for node in nodes {
            let question = asked.iter().position(|(of, _)| *of == node);
            let question = question.map(|at| asked.swap_remove(at).1);
            let (quorum, place, votes) = (Arc::clone(self), place.clone(), votes.to_vec());
            self.runtime.spawn(Box::pin(async move {
                let releasing = quorum.release_at(node, question, &place, &votes);
                // This ends when the votes have run out.
                let _over = timeout_at(quorum.runtime.clock(), until, releasing).await;
            }));
        }
    }

    /// Has one node release the votes, and repeats that until it answers. `asked` is a release that was sent to it before.
    async fn release_at(
        &self,
        node: usize,
        asked: Option<BoxFuture<'static, Result<Release>>>,
        place: &Place,
        votes: &[LeaseId],
    ) {
        let again = || async {
            let each = votes.iter().map(|vote| self.nodes[node].release(&place.1, *vote));
            let released = try_join_all(each).await?;
            let some = released.contains(&Release::Released);
            Ok(if some { Release::Released } else { Release::NotHeld })
        };
        let mut answer = match asked {
            Some(asked) => asked.await,
            None => again().await,
        };
        let mut pause = FIRST_PAUSE;
        while matches!(&answer, Err(error) if error.is_retryable()) {
            self.runtime.sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
            answer = again().await;
        }
        if matches!(answer, Ok(Release::Released)) {
            self.leases.released(place, node);
        }
    }

    /// Takes a vote back at those nodes that `may` have given it.
    pub(super) fn give_back(
        &self,
        vote: &AcquireRequest,
        may: impl Fn(usize) -> bool,
    ) -> Asked<Release> {
        self.ask_some(may, |node| {
            let (key, id) = (vote.key().clone(), vote.id());
            async move { node.release(&key, id).await }
        })
    }

    /// Gives the acquisition up, with all votes that it has or may have.
    pub(super) async fn release(self: &Arc<Self>, place: &Place) -> Result<Release> {
        let (votes, before, until) = self.leases.give_up(place);
        if votes.is_empty() {
            return Ok(Release::NotHeld);
        }
        let mut releasing = self.ask_some(
            |node| !before.has(node),
            |node| {
                let (votes, key) = (votes.clone(), place.1.clone());
                async move {
                    let each = votes.iter().map(|vote| node.release(&key, *vote));
                    let released = try_join_all(each).await?;
                    let some = released.contains(&Release::Released);
                    Ok(if some { Release::Released } else { Release::NotHeld })
                }
            },
        );
        // These nodes released their votes in an earlier call, which may have had too few answers.
        let yes = (0..self.nodes.len()).filter(|node| before.has(*node)).map(|node| (node, ()));
        let mut tally = Tally { yes: yes.collect(), ..Tally::default() };
        let was_held = |answer| match answer {
            Release::Released => Ok(()),
            Release::NotHeld => Err(()),
        };
        let heard = self.hear(&mut tally, &mut releasing, LONGEST_PATIENCE, was_held).await;
        tally.yes.iter().for_each(|(node, ())| self.leases.released(place, *node));
        let open: Vec<_> = (0..self.nodes.len()).filter(|node| tally.is_silent(*node)).collect();
        let answer = if !heard {
            Err(self.unanswered(tally, Effect::Unknown))
        } else if tally.no.len() > self.dispensable() {
            Ok(Release::NotHeld)
        } else {
            // Nodes that did not answer may have had the other votes.
            Ok(Release::Released)
        };
        if answer.is_ok() {
            self.leases.settled(place);
        }
        self.keep_releasing(open, releasing, place, &votes, until);
        answer
    }
}
