//! Asks several servers at once, of which some may be slow or silent.

use std::time::Duration;

use futures::{Stream, StreamExt as _};
use leasehold::{Runtime, Timestamp, timeout_at};

/// How long the remaining servers get once enough have responded.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(200);

/// The wait for their responses. New connections wait for a round, so it must not last until a
/// silent server counts as dead.
pub(super) struct Round<'a, S> {
    answers: S,
    runtime: &'a Runtime,
    until: Timestamp,
    /// By then a server has responded, unless all are slow.
    usual_end: Timestamp,
}

impl<'a, S: Stream + Unpin + Send> Round<'a, S> {
    /// A round that lasts `at_most` so long, and usually two `response_timeout`s.
    pub(super) fn new(
        answers: S,
        runtime: &'a Runtime,
        response_timeout: Duration,
        at_most: Duration,
    ) -> Self {
        let now = runtime.now();
        let until = now + at_most;
        let usual_end = now + response_timeout * 2;
        Self { answers, runtime, until, usual_end }
    }

    /// `None` if all have responded, or the round is over.
    pub(super) async fn next(&mut self) -> Option<S::Item> {
        timeout_at(self.runtime.clock(), self.until, self.answers.next()).await.flatten()
    }

    /// Called when a server has responded, so that not all are slow.
    pub(super) fn note_answer(&mut self) {
        self.until = self.until.min(self.usual_end.max(self.runtime.now() + STRAGGLER_TIMEOUT));
    }

    /// Called when the caller can do without further responses.
    pub(super) fn note_enough(&mut self) {
        self.until = self.until.min(self.runtime.now() + STRAGGLER_TIMEOUT);
    }
}
