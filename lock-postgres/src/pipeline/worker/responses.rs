//! Takes the responses out of the server's replies, adds what only this process knows, and shows
//! them to the parts of the worker that track leases and waiters.

use std::time::Duration;

use leasehold::Timestamp;

use super::Worker;
use crate::{
    connect::Listening,
    pause::Pause,
    pipeline::submission::Submission,
    protocol::{Reply, Response},
};

impl Worker<'_> {
    /// Returns the responses to a batch. This also remembers the minimum holds among them, and
    /// delivers the reply's messages.
    pub(super) fn unpack(&mut self, mut reply: Reply, batch: &[Submission]) -> Vec<Response> {
        self.explain_quarantine(&mut reply);
        let runtime = &self.settings.dialer.runtime;
        for (submission, response) in batch.iter().zip(&reply.responses) {
            self.server.holds.record(submission, response, &reply, runtime.now());
        }
        for message in reply.messages.iter().flatten() {
            self.inbox.deliver_reply(message);
        }

        let quarantine = Duration::from_micros(reply.quarantine);
        reply.responses.into_iter().map(|response| response.with_quarantine(quarantine)).collect()
    }

    /// If a request was refused because of the quarantine, which is the [`Pause`] after a failover,
    /// this explains that to the lockers and in the refusals.
    fn explain_quarantine(&self, reply: &mut Reply) {
        if !reply.responses.iter().any(is_refused_in_quarantine) {
            return;
        }

        let pause = Pause::of_reply(reply);
        self.inbox.lockers.notify_quarantine_explained(&pause.explain(&self.settings.schema));
        for response in &mut reply.responses {
            if let Response::Held(held) = response {
                held.quarantine_details = Some(Box::new(pause));
            }
        }
    }

    /// Fills in the fields of a response that come from this process instead of the server.
    pub(super) fn add_client_fields(&self, response: &mut Response, sent_at: Timestamp) {
        match response {
            Response::Granted(granted) => granted.sent = sent_at,
            Response::Held(held) => {
                held.was_receiving_notifications = self.inbox.is_receiving();
                held.has_stale_session_ended = self.connection.has_ended_stale_session();
            }
            _ => {}
        }
    }

    /// Updates the worker's view of leases, waiters and latency.
    pub(super) fn track_outcome(
        &mut self,
        submission: &Submission,
        response: &Response,
        now: Timestamp,
    ) {
        self.intake.activity.record_outcome(submission, Some(response), now);
        self.intake.unsent.record_response(submission, response);

        // A waiter needs notifications for its turn, and a holder for a revocation.
        let listening = self.connection.listening();
        match response {
            Response::Held(held) if held.is_queued() && listening != Listening::Never => {
                self.listen_policy.record_waiter(now);
            }
            Response::Granted(_) if listening == Listening::Off => {
                if let Some(id) = submission.id {
                    self.listen_policy.record_grant_while_not_listening(id, now);
                }
            }
            _ => {}
        }

        // The server waits for a durable commit when it changes a lease.
        let has_changed_lease = submission.id.is_some() && response.is_success();
        if has_changed_lease {
            self.connection.note_commit();
        }
    }
}

const fn is_refused_in_quarantine(response: &Response) -> bool {
    matches!(response, Response::Held(held) if held.is_quarantine())
}
