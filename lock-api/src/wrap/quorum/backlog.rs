//! Releases that a node has not answered yet.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use futures::future::join_all;

use super::{node::Node, vote::Vote};
use crate::{Backoff, Error, LeaseId, Result};

/// The pauses between tries while a node does not answer.
const PAUSES: Backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_secs(1));

/// How many releases are sent at once to a node that answers. One that does not gets one at a time.
const BATCH: usize = 128;

/// The votes that a node has yet to release. Until it does, it refuses their keys to everybody.
///
/// One task works them off, however many there are, and ends when none is left.
#[derive(Default)]
pub(super) struct Backlog(Mutex<Votes>);

#[derive(Default)]
struct Votes {
    open: BTreeMap<LeaseId, Arc<Vote>>,
    /// Alive while the task is. That may also end with its executor.
    worker: Weak<()>,
}

impl Backlog {
    fn votes(&self) -> MutexGuard<'_, Votes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Releases the vote in the background, and repeats that until the node answers or the vote has
    /// run out. Without an executor it only runs out.
    pub(super) fn release_later(self: &Arc<Self>, vote: Arc<Vote>) {
        if !self.runtime.can_spawn() {
            return;
        }
        let mut votes = self.backlog.votes();
        votes.open.insert(vote.id, vote);
        if votes.worker.strong_count() > 0 {
            return;
        }
        let (node, alive) = (Arc::clone(self), Arc::new(()));
        votes.worker = Arc::downgrade(&alive);
        drop(votes);
        self.runtime.spawn(Box::pin(async move {
            node.work_off_backlog().await;
            drop(alive);
        }));
    }

    async fn work_off_backlog(&self) {
        let mut failures = 0;
        while let Some(batch) = self.next_batch(if failures == 0 { BATCH } else { 1 }) {
            let answers = join_all(batch.iter().map(|vote| self.release(vote))).await;
            let may_pass = |answer: &Result<()>| answer.as_ref().is_err_and(Error::is_retryable);
            let failed = batch.into_iter().zip(answers).filter(|(_, answer)| may_pass(answer));
            let failed: Vec<_> = failed.map(|(vote, _)| (vote.id, vote)).collect();
            if failed.is_empty() {
                failures = 0;
                continue;
            }
            self.backlog.votes().open.extend(failed);
            self.runtime.sleep(PAUSES.delay(failures, self.runtime.entropy())).await;
            failures = failures.saturating_add(1);
            let now = self.runtime.now();
            let is_left = |vote: &Vote| vote.may_be_at(self.number()) && now < vote.expires();
            self.backlog.votes().open.retain(|_, vote| is_left(vote));
        }
    }

    /// Takes some votes out of the backlog. `None` if it is empty: the next vote starts a new task.
    fn next_batch(&self, most: usize) -> Option<Vec<Arc<Vote>>> {
        let mut votes = self.backlog.votes();
        if votes.open.is_empty() {
            votes.worker = Weak::new();
            return None;
        }
        let next = || votes.open.pop_first().map(|(_, vote)| vote);
        Some(std::iter::from_fn(next).take(most).collect())
    }
}
