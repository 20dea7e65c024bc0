//! Decides when the main connection listens.
//!
//! The server wakes every listening session for each notification in its database. So a process
//! listens only while it has a waiter, or a lease that is not brief.
//!
//! A lease that is granted while the connection does not listen is *unwatched*. If it is still held
//! after a second, the connection starts to listen, and the holders confirm their leases in case
//! they have missed a revocation.

use std::{collections::BTreeSet, time::Duration};

use leasehold::{LeaseId, Timestamp};

use super::activity::IdleTracker;

/// A lease that ends sooner causes no call but its acquire and its release.
const WATCHED_LEASE_AGE: Duration = Duration::from_secs(1);

/// How long a process still listens after a waiter's last call. Waiters call once per second.
const WAITER_RETENTION: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Interest {
    should_listen: bool,
    /// Until when there may be a waiter.
    waits_until: Timestamp,
    /// The leases whose revocation may have been missed, ordered by the time of their grant.
    unwatched: BTreeSet<(Timestamp, LeaseId)>,
}

impl Interest {
    pub(super) const fn should_listen(&self) -> bool {
        self.should_listen
    }

    /// Records that the server has told a waiter to wait.
    pub(super) fn record_wait(&mut self, now: Timestamp) {
        self.should_listen = true;
        self.waits_until = now + WAITER_RETENTION;
    }

    /// Records a lease that was granted while the connection did not listen.
    pub(super) fn record_unwatched(&mut self, id: LeaseId, now: Timestamp) {
        self.unwatched.insert((now, id));
    }

    /// When to call [`watch_due_leases`](Self::watch_due_leases).
    pub(super) fn next_due(&self) -> Timestamp {
        self.unwatched.first().map_or(Timestamp::MAX, |(granted, _)| *granted + WATCHED_LEASE_AGE)
    }

    /// Starts to listen if an unwatched lease is old enough. Returns whether one is, since the
    /// holders must then confirm their leases.
    pub(super) fn watch_due_leases(&mut self, activity: &IdleTracker, now: Timestamp) -> bool {
        while self.unwatched.first().is_some_and(|(_, id)| !activity.holds(*id, now)) {
            self.unwatched.pop_first();
        }

        let is_due = self.next_due() <= now;
        if is_due {
            self.should_listen = true;
            self.unwatched.clear();
        }
        is_due
    }

    /// Stops listening if nobody needs it any more.
    pub(super) fn review(&mut self, activity: &IdleTracker, now: Timestamp) {
        let is_brief = |(granted, _): (Timestamp, _)| now < granted + WATCHED_LEASE_AGE;
        if self.should_listen && now >= self.waits_until && activity.leases(now).all(is_brief) {
            self.should_listen = false;
            self.unwatched.extend(activity.leases(now));
        }
    }
}
