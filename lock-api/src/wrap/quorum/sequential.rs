//! Acquires a lease on every node sequentially, for `QuorumBackend::all`.

use std::{pin::pin, sync::Arc};

use futures::future::{Either, select};

use super::{
    MAX_NODES, Quorum, QuorumBackend,
    ballot::Ballot,
    leases::{AcquisitionId, given_up},
    node_timeout,
};
use crate::{
    Effect, Error, ErrorKind, Extension, FencingToken, LockBackend, Result, Timestamp,
    backend::{AcquireRequest, Grant, TryAcquire},
    join::join_all,
};

impl QuorumBackend {
    /// Creates a backend that holds each lock on *all* of `nodes`, for migrating between backends.
    ///
    /// The nodes are locked sequentially in the given order, which must be the same in every
    /// process. At each node, the request uses that backend's own way of waiting.
    ///
    /// A process that uses only one of the backends still excludes those that use all of them, so
    /// locking is never interrupted. The lease is lost if any backend becomes unreachable or loses
    /// it. See `leasehold-redis` for how to migrate from another library's keys.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// use std::sync::Arc;
    /// use leasehold::{LockBackend, Locker, wrap::{Prefix, QuorumBackend}};
    /// use leasehold_memory::MemoryBackend;
    ///
    /// let old: Arc<dyn LockBackend> = Arc::new(MemoryBackend::new());
    /// let new: Arc<dyn LockBackend> = Arc::new(Prefix::new(MemoryBackend::new(), "shop:")?);
    /// let locker = Locker::new(QuorumBackend::all([old, new])?);
    /// # let _guard = locker.acquire("report").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](ErrorKind::Invalid) unless there are between 2 and 9 nodes.
    pub fn all<B: LockBackend>(nodes: impl IntoIterator<Item = B>) -> Result<Self> {
        let nodes: Vec<_> =
            nodes.into_iter().map(|node| Arc::new(node) as Arc<dyn LockBackend>).collect();
        if !(2..=MAX_NODES).contains(&nodes.len()) {
            return Err(Error::invalid("nodes", nodes.len(), "2 to 9"));
        }

        let needed = nodes.len();
        Ok(Self::with(nodes, needed, true))
    }
}

impl Quorum {
    /// One try. If there is a deadline, it waits at each node.
    pub(super) async fn try_sequentially(
        &self,
        acquisition_id: &AcquisitionId,
        request: &AcquireRequest,
        deadline: Option<Timestamp>,
    ) -> Result<TryAcquire> {
        let ballot = Ballot::new(self, acquisition_id, request);
        let result = self.collect_votes(&ballot, deadline).await;
        if matches!(result, Ok(TryAcquire::Granted(_))) {
            return result;
        }

        let effect = ballot.roll_back(|_| true).await;
        result.map_err(|error| error.with_effect(effect))
    }

    async fn collect_votes(
        &self,
        ballot: &Ballot<'_>,
        deadline: Option<Timestamp>,
    ) -> Result<TryAcquire> {
        let mut token = FencingToken::MIN;
        for node in 0..self.nodes.len() {
            match self.request_vote(node, ballot, deadline).await? {
                TryAcquire::Granted(own) => token = token.max(own.token),
                held @ TryAcquire::Held(_) => return Ok(held),
            }
        }
        self.complete(ballot, token).await.map(TryAcquire::Granted)
    }

    /// Requests this node's vote. While it waits, it extends the votes of the nodes before.
    async fn request_vote(
        &self,
        number: usize,
        ballot: &Ballot<'_>,
        deadline: Option<Timestamp>,
    ) -> Result<TryAcquire> {
        let node = Arc::clone(&self.nodes[number]);
        let vote = Arc::clone(&ballot.vote);
        let Some(deadline) = deadline else {
            let limit = node_timeout(ballot.ttl);
            let tried =
                self.runtime.response_timeout(limit, limit, node.vote(vote, ballot.ttl)).await;
            return tried.unwrap_or_else(|| Err(Error::no_answer("acquire", limit)));
        };

        let waiting = pin!(node.wait_for_vote(vote, ballot.ttl, deadline));
        match select(waiting, pin!(self.extend_until_lost(number, ballot))).await {
            Either::Left((result, _)) => result,
            Either::Right(((), _)) => Err(lost_meanwhile()),
        }
    }

    /// Extends the votes of the first `nodes` nodes again and again. Returns when one of them is
    /// lost.
    async fn extend_until_lost(&self, nodes: usize, Ballot { vote, ttl, .. }: &Ballot<'_>) {
        loop {
            self.runtime.sleep(ttl.get() / 3).await;
            // The node that is waited for may grant the vote at any time.
            vote.record_sent_ttl(self.runtime.now(), *ttl);

            let voters = self.nodes[..nodes].iter();
            let extensions = voters.map(|node| Arc::clone(node).extend(Arc::clone(vote), *ttl));
            let results = join_all(extensions).await;
            if results.iter().any(|result| matches!(result, Ok(Extension::Lost))) {
                return;
            }
        }
    }

    /// All nodes have voted: writes the token to each, and extends the lease, which counts from now
    /// on.
    async fn complete(&self, ballot: &Ballot<'_>, token: FencingToken) -> Result<Grant> {
        let Ballot { acquisition_id, ref vote, ttl, .. } = *ballot;
        let raise =
            self.nodes.iter().map(|node| Arc::clone(node).raise(Arc::clone(vote), None, token));
        // This is on the path of every lock.
        futures::future::join_all(raise).await.into_iter().collect::<Result<Vec<_>>>()?;

        let lease = ballot.win(token, 0..self.nodes.len());
        let lease = lease.ok_or_else(|| given_up(Effect::Unknown))?;

        let since = self.runtime.now();
        match self.extend(acquisition_id, &lease, ttl).await? {
            Extension::Extended => Ok(Grant { token, ttl, since }),
            Extension::Lost => Err(lost_meanwhile()),
        }
    }
}

fn lost_meanwhile() -> Error {
    let message = "a lease was lost while the next one was waited for";
    Error::new(ErrorKind::Unavailable, Effect::Unknown, message)
}
