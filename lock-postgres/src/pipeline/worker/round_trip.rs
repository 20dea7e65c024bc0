//! One round trip of the worker: from the backlog to the server, and back to the callers.
//!
//! [`Worker::send_backlog`] takes batches from the backlog, sends them in one call, and gives each
//! response to its caller, once [`responses`](super::responses) has completed and recorded it. An
//! operation returns to the backlog if its key was busy, or if the server had no time for it.

use leasehold::{Error, Result, Timestamp};

use super::Worker;
use crate::{
    connect::{Link, Listening},
    error::busy,
    pause::MAX_TTL_WAIT,
    pipeline::{intake::Intake, submission::Submission},
    protocol::{Batch, Reply, Response},
};

impl Worker<'_> {
    /// Connects if necessary, and sends as much of the backlog as fits into one round trip.
    pub(super) async fn send_backlog(&mut self) {
        let runtime = &self.settings.dialer.runtime;
        let link = self.take_link().await;
        // This comes before the check of `link`, so that a failure also reaches the callers that
        // have arrived while connecting.
        self.intake.gather(runtime.clock()).await;
        let link = match link {
            Ok(link) => link,
            // The whole backlog fails, so that nothing piles up while the server is unreachable.
            Err(error) => {
                self.server.holds.make_restores_due_again();
                return self.intake.backlog.fail_all(&error);
            }
        };

        let sent_at = runtime.now();
        let max_batches = link.latency.max_batches(self.intake.backlog.renewals());
        let mut batches = self.intake.backlog.take(max_batches, sent_at);
        if batches.is_empty() {
            return self.connection.put_back(link);
        }

        let responses = self.call(link, &mut batches).await;
        let now = runtime.now();

        let mut submissions = batches.into_iter().flatten();
        match responses {
            Ok(responses) => {
                // These callers may be back soon, so the next batch may wait for them.
                self.intake.linger.record_round_trip(responses.len(), now.since(sent_at), now);
                for (response, submission) in responses.into_iter().zip(&mut submissions) {
                    self.track_outcome(&submission, &response, now);
                    self.respond_or_postpone(submission, response, now);
                }
                self.put_back_unprocessed(submissions);
            }
            Err(error) => {
                self.server.holds.make_restores_due_again();
                for submission in submissions {
                    self.fail(submission, &error, now);
                }
            }
        }
    }

    /// Sends the batches, and returns the responses in order. A slow server skips the last batches,
    /// so there may be fewer responses than submissions.
    async fn call(
        &mut self,
        mut link: Link,
        batches: &mut [Vec<Submission>],
    ) -> Result<Vec<Response>> {
        self.update_listening(&mut link);
        let can_listen =
            link.channel.listening != Listening::Never || self.settings.listen_dialer.is_some();
        let client = if can_listen { &self.inbox.listening_name } else { &self.inbox.polling_name };

        let encoded: Vec<_> = batches.iter().map(|batch| encode(batch, client)).collect();
        for submission in batches.iter().flatten() {
            self.intake.unsent.record_sent(submission);
        }

        // This future runs only once the response is overdue.
        let should_keep_waiting = self.connection.should_keep_waiting_fn();
        let timing_out = self.intake.time_out_callers(batches, self.settings, should_keep_waiting);
        let sent_at = self.settings.dialer.runtime.now();
        let replies = self.connection.call(link, client, &encoded, timing_out).await?;

        self.update_server_state(&replies, &encoded, sent_at);
        let mut responses = Vec::new();
        for (reply, batch) in replies.into_iter().zip(batches.iter()) {
            responses.extend(self.unpack(reply, batch));
        }
        for response in &mut responses {
            self.add_client_fields(response, sent_at);
        }
        Ok(responses)
    }

    fn update_server_state(&mut self, replies: &[Reply], batches: &[Batch], sent_at: Timestamp) {
        if let Some(last) = replies.last() {
            self.server.update(last, sent_at, &mut self.intake.backlog);
        }
        for (reply, batch) in replies.iter().zip(batches) {
            if batch.asks_limit {
                self.server.report_confirmation_limit(reply, sent_at);
            }
        }
    }

    /// Gives a response to its caller. An operation on a busy key is instead retried, until
    /// `response_timeout` has passed.
    fn respond_or_postpone(&mut self, submission: Submission, response: Response, now: Timestamp) {
        let may_retry = now.since(submission.arrived_at) < self.settings.response_timeout.get();
        match response {
            Response::Busy if may_retry => self.intake.backlog.postpone(submission, now),
            Response::Busy => submission.respond(Err(busy())),
            response => submission.respond(Ok(response)),
        }
    }

    /// Returns the submissions for which the server had no time to the backlog.
    fn put_back_unprocessed(&mut self, submissions: impl DoubleEndedIterator<Item = Submission>) {
        let Intake { backlog, unsent, .. } = &mut self.intake;
        for submission in submissions.rev() {
            unsent.record_unprocessed(&submission);
            backlog.push_front(submission);
        }
    }

    /// Tells a caller that the round trip has failed.
    fn fail(&mut self, submission: Submission, error: &Error, now: Timestamp) {
        self.intake.activity.record_outcome(&submission, None, now);
        if self.connection.was_stale() {
            // The connection was dropped while idle, which is no outage: `Pipeline::call` retries.
            submission.respond(Ok(Response::StaleConnection(error.clone())));
        } else {
            submission.respond(Err(error.clone()));
        }
    }
}

fn encode(batch: &[Submission], client: &str) -> Batch {
    // The server can require holders to confirm their leases within a limit. That limit is at least
    // `MAX_TTL_WAIT`, so only a longer lease needs to ask for it.
    let mut ttls = batch.iter().filter_map(|submission| submission.ttl);
    let asks_limit = ttls.any(|ttl| ttl > MAX_TTL_WAIT);

    let ops = batch.iter().map(|submission| (submission.kind, &submission.json));
    Batch::new(ops, client, asks_limit)
}
