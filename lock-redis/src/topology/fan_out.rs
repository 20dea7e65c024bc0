//! Asks several servers at once, of which some may be slow or silent.
//!
//! The deadline starts out generous, in case all servers are slow. It gets shorter with the first
//! response, and again once the caller has enough of them.

use std::time::Duration;

use futures::{Stream, StreamExt as _};
use leasehold::{Runtime, Timestamp, timeout_at};

/// How long the remaining servers get once enough have responded.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(200);

/// Collects the servers' responses until a deadline. New connections wait for this, so it must
/// end before a silent server would count as dead.
pub(super) struct FanOut<'a, S> {
    responses: S,
    runtime: &'a Runtime,
    until: Timestamp,
    /// The deadline that applies once any server has responded.
    usual_end: Timestamp,
}

impl<'a, S: Stream + Unpin + Send> FanOut<'a, S> {
    /// The collection lasts up to `at_most`, and usually up to two `response_timeout`s.
    pub(super) fn new(
        responses: S,
        runtime: &'a Runtime,
        response_timeout: Duration,
        at_most: Duration,
    ) -> Self {
        let now = runtime.now();
        let until = now + at_most;
        let usual_end = now + response_timeout * 2;
        Self { responses, runtime, until, usual_end }
    }

    /// `None` if all have responded, or the deadline has passed.
    pub(super) async fn next(&mut self) -> Option<S::Item> {
        timeout_at(self.runtime.clock(), self.until, self.responses.next()).await.flatten()
    }

    /// Shortens the deadline after a response, which shows that not all servers are slow.
    pub(super) fn note_response(&mut self) {
        self.until = self.until.min(self.usual_end.max(self.runtime.now() + STRAGGLER_TIMEOUT));
    }

    /// Shortens the deadline once the caller has enough responses.
    pub(super) fn note_enough(&mut self) {
        self.until = self.until.min(self.runtime.now() + STRAGGLER_TIMEOUT);
    }
}
