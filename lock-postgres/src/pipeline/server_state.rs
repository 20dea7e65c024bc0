//! Follows the server's clock, pauses and minimum holds in its replies, and informs the lockers.

use leasehold::{Timestamp, backend::ServerClock};

use super::{
    backlog::Backlog, pause_log::PauseLog, recent_holds::RecentHolds, submission::Submission,
};
use crate::{
    connect::ValidatedConfig,
    inbox::Inbox,
    pause::Pause,
    protocol::{Reply, Response},
};

pub(super) struct ServerState<'a> {
    settings: &'a ValidatedConfig,
    inbox: &'a Inbox,
    clock: ServerClock,
    pub(super) pause: PauseLog,
    pub(super) holds: RecentHolds,
}

impl<'a> ServerState<'a> {
    pub(super) fn new(settings: &'a ValidatedConfig, inbox: &'a Inbox) -> Self {
        Self {
            settings,
            inbox,
            clock: ServerClock::default(),
            pause: PauseLog::default(),
            holds: RecentHolds::default(),
        }
    }

    /// Acts on the last reply of a round trip. Holds that need restoring go into the `backlog`.
    pub(super) fn update(&mut self, reply: &Reply, sent: Timestamp, backlog: &mut Backlog) {
        let runtime = &self.settings.dialer.runtime;
        self.clock.compare(sent, runtime.clock(), reply.now, &self.inbox.revocations);

        for submission in self.holds.take_due(reply, runtime.now()) {
            backlog.push(submission);
        }

        // Behind a pooler, or after a restore in place, no new connection shows the loss.
        let is_new_pause = self.pause.record(&Pause::of_reply(reply), self.settings);
        if is_new_pause {
            self.inbox.revocations.notify_may_have_missed();
        }
    }

    /// Tells the lockers the confirmation limit in a reply that was asked for it.
    pub(super) fn report_limit(&self, reply: &Reply, sent: Timestamp) {
        self.inbox.revocations.notify_confirmations_limited(reply.confirmation_limit(), sent);
    }

    /// Records the holds in the reply to a batch, delivers its messages, and returns its responses.
    pub(super) fn unpack(&mut self, mut reply: Reply, batch: &[Submission]) -> Vec<Response> {
        self.explain_refusals(&mut reply);
        for (submission, response) in batch.iter().zip(&reply.answers) {
            self.holds.record(submission, response, &reply, self.settings.dialer.runtime.now());
        }
        reply.messages.iter().flatten().for_each(|message| self.inbox.deliver_reply(message));

        reply.answers.into_iter().map(|answer| answer.with_quarantine(reply.quarantine)).collect()
    }

    /// Tells the lockers why the reply has refused requests for a quarantine, if it has.
    fn explain_refusals(&self, reply: &mut Reply) {
        let is_refusal =
            |answer: &Response| matches!(answer, Response::Held(held) if held.is_quarantine());
        if !reply.answers.iter().any(is_refusal) {
            return;
        }

        let pause = Pause::of_reply(reply);
        self.inbox.revocations.notify_quarantine_explained(&pause.explain(&self.settings.schema));
        for answer in &mut reply.answers {
            if let Response::Held(held) = answer {
                held.pause = Some(Box::new(pause));
            }
        }
    }
}
