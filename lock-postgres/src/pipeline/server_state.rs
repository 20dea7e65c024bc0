//! Acts on what a reply says about the server as a whole.
//!
//! A reply shows the server's clock, and whether new locks are [paused](crate::pause) after a
//! failover. A jump of the clock or a new pause can mean that leases are lost, so the lockers are
//! told. After a failover, this process's minimum holds are also restored.

use leasehold::{Timestamp, backend::ServerClock};

use super::{backlog::Backlog, pause_log::PauseLog, recent_holds::RecentHolds};
use crate::{connect::ValidatedConfig, inbox::Inbox, pause::Pause, protocol::Reply};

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
        self.clock.compare(sent_at, runtime.clock(), reply.now, &self.inbox.lockers);

        for submission in self.holds.restores_due(reply, runtime.now()) {
            backlog.push(submission);
        }

        // Holders confirm their leases after a reconnect. But behind a pooler, or after a restore
        // into the same database, leases can be lost without one.
        let is_new_pause = self.pause_log.record(&Pause::of_reply(reply), self.settings);
        if is_new_pause {
            self.inbox.lockers.notify_may_have_missed();
        }
    }

    /// Passes the [confirmation limit](Reply::confirmation_limit) on to the lockers. Call this only
    /// for the reply to a sweep, or to a batch that has asked for the limit.
    pub(super) fn report_confirmation_limit(&self, reply: &Reply, sent_at: Timestamp) {
        self.inbox.lockers.notify_confirmations_limited(reply.confirmation_limit(), sent_at);
    }
}
