//! Acts on what a reply says about the server as a whole, besides the responses in it.
//!
//! A reply shows the server's clock, and whether new locks are [paused](crate::pause) after a
//! failover. A jump of the clock or a new pause can mean that leases are lost, so the lockers are
//! told through `inbox.revocations`. After a failover, minimum holds are also restored.

use std::time::Duration;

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
    pub(super) pause_log: PauseLog,
    pub(super) holds: RecentHolds,
}

impl<'a> ServerState<'a> {
    pub(super) fn new(settings: &'a ValidatedConfig, inbox: &'a Inbox) -> Self {
        Self {
            settings,
            inbox,
            clock: ServerClock::default(),
            pause_log: PauseLog::default(),
            holds: RecentHolds::default(),
        }
    }

    /// Acts on the last reply of a round trip. Holds that need restoring go into the `backlog`.
    pub(super) fn update(&mut self, reply: &Reply, sent_at: Timestamp, backlog: &mut Backlog) {
        let runtime = &self.settings.dialer.runtime;
        self.clock.compare(sent_at, runtime.clock(), reply.now, &self.inbox.revocations);

        for submission in self.holds.restores_due(reply, runtime.now()) {
            backlog.push(submission);
        }

        // Holders confirm their leases after a reconnect. But behind a pooler, or after a restore
        // into the same database, leases can be lost without one.
        let is_new_pause = self.pause_log.record(&Pause::of_reply(reply), self.settings);
        if is_new_pause {
            self.inbox.revocations.notify_may_have_missed();
        }
    }

    /// Passes the [confirmation limit](Reply::confirmation_limit) on to the lockers. Call this only
    /// for the reply to a sweep, or to a batch that has asked for the limit.
    pub(super) fn report_confirmation_limit(&self, reply: &Reply, sent_at: Timestamp) {
        self.inbox.revocations.notify_confirmations_limited(reply.confirmation_limit(), sent_at);
    }

    /// Records the holds in the reply to a batch, delivers its messages, and returns its responses.
    pub(super) fn unpack(&mut self, mut reply: Reply, batch: &[Submission]) -> Vec<Response> {
        self.explain_refusals(&mut reply);
        for (submission, response) in batch.iter().zip(&reply.answers) {
            self.holds.record(submission, response, &reply, self.settings.dialer.runtime.now());
        }
        for message in reply.messages.iter().flatten() {
            self.inbox.deliver_reply(message);
        }

        let quarantine = Duration::from_micros(reply.quarantine);
        reply.answers.into_iter().map(|response| response.with_quarantine(quarantine)).collect()
    }

    /// If a pause has refused any request, explains it to the lockers and adds it to the refusals.
    fn explain_refusals(&self, reply: &mut Reply) {
        if !reply.answers.iter().any(is_refused_by_pause) {
            return;
        }

        let pause = Pause::of_reply(reply);
        self.inbox.revocations.notify_quarantine_explained(&pause.explain(&self.settings.schema));
        for response in &mut reply.answers {
            if let Response::Held(held) = response {
                held.pause = Some(Box::new(pause));
            }
        }
    }
}

const fn is_refused_by_pause(response: &Response) -> bool {
    matches!(response, Response::Held(held) if held.is_quarantine())
}
