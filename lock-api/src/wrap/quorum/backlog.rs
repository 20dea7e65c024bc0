//! A node's queue of releases to retry.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use super::vote::Vote;
use crate::{LeaseId, mutex::Mutex};

/// The votes that a node has yet to release. Until it does, it refuses their keys to everybody.
///
/// One task works them off, however many there are, and ends when none is left.
#[derive(Default)]
pub(super) struct Backlog(Mutex<Votes>);

#[derive(Default)]
struct Votes {
    open: BTreeMap<LeaseId, Arc<Vote>>,
    /// Can be upgraded while the task lives. A flag would stay set if its executor dropped it.
    worker: Weak<()>,
}

impl Backlog {
    /// Adds a vote. `Some` if no task works on the backlog: the caller starts one, which keeps the
    /// returned value for as long as it works.
    pub(super) fn push(&self, vote: Arc<Vote>) -> Option<Arc<()>> {
        let mut votes = self.0.lock();
        votes.open.insert(vote.id, vote);
        if votes.worker.strong_count() > 0 {
            return None;
        }

        let alive = Arc::new(());
        votes.worker = Arc::downgrade(&alive);
        Some(alive)
    }

    /// Takes some votes out. `None` if there are none: the next vote starts a new task.
    pub(super) fn next_batch(&self, max: usize) -> Option<Vec<Arc<Vote>>> {
        let mut votes = self.0.lock();
        if votes.open.is_empty() {
            votes.worker = Weak::new();
            return None;
        }

        let next = || votes.open.pop_first().map(|(_, vote)| vote);
        Some(std::iter::from_fn(next).take(max).collect())
    }

    pub(super) fn put_back(&self, failed: Vec<Arc<Vote>>) {
        self.0.lock().open.extend(failed.into_iter().map(|vote| (vote.id, vote)));
    }

    pub(super) fn retain(&self, keep: impl Fn(&Vote) -> bool) {
        self.0.lock().open.retain(|_, vote| keep(vote));
    }
}
