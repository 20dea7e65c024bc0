//! Isolates a locked key by splitting and retrying a failed batch.
//!
//! Before schema version 3, a locked key fails its whole batch, and the server does not report
//! which key it was.

use std::collections::{BTreeSet, VecDeque};

use super::submission::Submission;

#[derive(Default)]
pub(super) struct SplitBatches {
    batches: VecDeque<Vec<Submission>>,
    /// Whether the last batch that was sent came from here.
    sent_last: bool,
    /// After a part has failed, other submissions go first, since each failure takes a second.
    skips_next: bool,
}

impl SplitBatches {
    /// Splits a failed batch into at most `count` parts, with submissions on the same keys
    /// together. Returns the submissions if all have the same keys, and otherwise none.
    pub(super) fn split(
        &mut self,
        mut submissions: Vec<Submission>,
        count: usize,
    ) -> Vec<Submission> {
        self.skips_next = self.sent_last;
        let hashes = Vec::from_iter(
            submissions.iter().map(|submission| submission.key_hash).collect::<BTreeSet<_>>(),
        );
        if hashes.len() > 1 {
            for part in hashes.chunks(hashes.len().div_ceil(count)) {
                let batch =
                    submissions.extract_if(.., |submission| part.contains(&submission.key_hash));
                self.batches.push_back(batch.collect());
            }
        }
        submissions
    }

    /// The next part that somebody waits for, unless other submissions go first.
    pub(super) fn take(&mut self) -> Option<Vec<Submission>> {
        self.batches.retain_mut(|batch| {
            batch.retain(Submission::is_wanted);
            !batch.is_empty()
        });

        let skips_next = std::mem::take(&mut self.skips_next);
        self.sent_last = !skips_next && !self.is_empty();
        if self.sent_last { self.batches.pop_front() } else { None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn submissions(&mut self) -> impl Iterator<Item = &mut Submission> {
        self.batches.iter_mut().flatten()
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = Submission> {
        self.batches.drain(..).flatten()
    }
}
