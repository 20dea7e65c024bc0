//! Before schema 3, a busy key fails its whole batch, and the server does not say which key it was.
//! So such a batch is sent again in parts, until the jobs of the busy key fail alone.

use std::collections::{BTreeSet, VecDeque};

use super::job::Job;

#[derive(Default)]
pub(super) struct Parts {
    batches: VecDeque<Vec<Job>>,
    /// Whether the last batch that was sent came from here.
    had_turn: bool,
    /// After a part has failed, other jobs get a turn, since each failure takes a second.
    gives_way: bool,
}

impl Parts {
    /// Splits a failed batch into at most `count` parts, with jobs on the same keys together.
    /// Returns the jobs if all have the same keys, and otherwise none.
    pub(super) fn split(&mut self, mut jobs: Vec<Job>, count: usize) -> Vec<Job> {
        self.gives_way = self.had_turn;
        let hashes = Vec::from_iter(jobs.iter().map(|job| job.key_hash).collect::<BTreeSet<_>>());
        if hashes.len() > 1 {
            for part in hashes.chunks(hashes.len().div_ceil(count)) {
                let batch = jobs.extract_if(.., |job| part.contains(&job.key_hash));
                self.batches.push_back(batch.collect());
            }
        }
        jobs
    }

    /// The next part that somebody waits for, if it is its turn.
    pub(super) fn take(&mut self) -> Option<Vec<Job>> {
        self.batches.retain_mut(|batch| {
            batch.retain(Job::is_wanted);
            !batch.is_empty()
        });
        self.had_turn = !std::mem::take(&mut self.gives_way) && !self.is_empty();
        if self.had_turn { self.batches.pop_front() } else { None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn jobs(&mut self) -> impl Iterator<Item = &mut Job> {
        self.batches.iter_mut().flatten()
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = Job> {
        self.batches.drain(..).flatten()
    }
}
