//! Releases votes at every node that may have given them.

use std::sync::Arc;

use futures::future::join_all;

use super::{
    MAX_NODE_TIMEOUT, Quorum,
    fan_out::FanOut,
    leases::AcquisitionId,
    node::{Node, RELEASE_TIMEOUT},
    node_timeout,
    tally::Tally,
    vote::Vote,
};
use crate::{Effect, Error, Release, Result, Timestamp, Ttl};

impl Quorum {
    /// Gives the acquisition up, with all votes that it has or may have.
    pub(super) async fn release(&self, acquisition_id: &AcquisitionId) -> Result<Release> {
        let votes = self.leases.give_up(acquisition_id);
        if votes.is_empty() {
            return Ok(Release::NotHeld);
        }

        let now = self.runtime.now();
        let was_valid = votes.iter().any(|vote| now < vote.valid_until());

        let mut releasing = self.withdraw(&votes);
        let mut tally = Tally::default();
        let was_held = |response| match response {
            Release::Released => Ok(()),
            Release::NotHeld => Err(()),
        };
        let has_quorum =
            self.count_majority(&mut tally, &mut releasing, MAX_NODE_TIMEOUT, was_held).await;
        self.finish_releasing(releasing);
        if !has_quorum {
            return Err(self.no_quorum(tally, Effect::Unknown));
        }

        self.leases.record_release(acquisition_id);

        // Nodes that did not respond are taken to have had the other votes, but only of a lease
        // that was still valid. Later they may have voted for another.
        let was_likely_held = was_valid && tally.no.len() <= self.tolerated_failures();
        Ok(if tally.yes.len() >= self.needed || was_likely_held {
            Release::Released
        } else {
            Release::NotHeld
        })
    }

    /// Releases the votes that earlier tries of the acquisition have left. The nodes know them
    /// under other ids, and would refuse its next try.
    pub(super) async fn release_left_over(
        &self,
        acquisition_id: &AcquisitionId,
        ttl: Ttl,
    ) -> Result<()> {
        let votes = self.leases.left_over(acquisition_id);
        if votes.is_empty() {
            return Ok(());
        }

        let mut releasing = self.withdraw(&votes);
        let mut tally = Tally::<()>::default();
        self.count(&mut tally, &mut releasing, node_timeout(ttl), |_| Ok(())).await;
        self.finish_releasing(releasing);
        if tally.yes.len() < self.needed {
            return Err(self.no_quorum(tally, Effect::Unknown));
        }

        votes.iter().for_each(|vote| self.leases.remove_vote(acquisition_id, vote));
        Ok(())
    }

    /// Has all nodes release these votes. Releases without a response go to
    /// [`finish_releasing`](Self::finish_releasing).
    pub(super) fn withdraw(&self, votes: &[Arc<Vote>]) -> FanOut<Release> {
        votes.iter().for_each(|vote| vote.withdraw());
        let now = self.runtime.now();
        self.broadcast(|node| release_at(node, votes.to_vec(), now))
    }

    /// Lets releases go on in the background, until each has completed or is in its node's backlog.
    pub(super) fn finish_releasing(&self, releasing: FanOut<Release>) {
        releasing.in_background(&self.runtime, 2 * RELEASE_TIMEOUT);
    }
}

/// Releases those votes that the node may have. It had one if it says so now, or did in an earlier
/// call to which too few other nodes responded. As with an extension, a vote that may have come
/// after the end of the lease does not count.
async fn release_at(node: Arc<Node>, votes: Vec<Arc<Vote>>, began: Timestamp) -> Result<Release> {
    let number = node.number();
    let open = votes.iter().filter(|vote| vote.may_be_at(number) && !vote.is_released_at(number));
    let releases = open.map(|vote| async {
        let result = node.release(vote).await;
        if result.as_ref().is_err_and(Error::is_transient) && vote.may_be_at(number) {
            node.release_later(Arc::clone(vote));
        }
        result
    });
    join_all(releases).await.into_iter().collect::<Result<()>>()?;

    let counts = |vote: &Vote| vote.is_confirmed_at(number) || began < vote.valid_until();
    let had_one = votes.iter().any(|vote| vote.is_released_at(number) && counts(vote));
    Ok(if had_one { Release::Released } else { Release::NotHeld })
}
