//! Limits the wait for the responses of several servers, of which some may be slow or silent.
//!
//! It serves the queries to all Sentinels, and to the nodes of a Cluster. The deadline starts out
//! generous, in case all servers are slow. It gets shorter with the first response, and again once
//! the caller has enough of them.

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
    deadline: Timestamp,
    /// The deadline that applies once any server has responded.
    usual_deadline: Timestamp,
}

impl<'a, S: Stream + Unpin + Send> FanOut<'a, S> {
    /// The collection lasts up to `max_wait`, and usually up to two `response_timeout`s.
    pub(super) fn new(
        responses: S,
        runtime: &'a Runtime,
        response_timeout: Duration,
        max_wait: Duration,
    ) -> Self {
        let now = runtime.now();
        let deadline = now + max_wait;
        let usual_deadline = now + response_timeout * 2;
        Self { responses, runtime, deadline, usual_deadline }
    }

    /// `None` if all have responded, or the deadline has passed.
    pub(super) async fn next(&mut self) -> Option<S::Item> {
        timeout_at(self.runtime.clock(), self.deadline, self.responses.next()).await.flatten()
    }

    /// Shortens the deadline after a response, which shows that not all servers are slow.
    pub(super) fn note_response(&mut self) {
        let straggler_deadline = self.runtime.now() + STRAGGLER_TIMEOUT;
        let shortened = self.usual_deadline.max(straggler_deadline);
        self.deadline = self.deadline.min(shortened);
    }

    /// Shortens the deadline once the caller has enough responses.
    pub(super) fn note_enough(&mut self) {
        self.deadline = self.deadline.min(self.runtime.now() + STRAGGLER_TIMEOUT);
    }
}
