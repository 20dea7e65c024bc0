//! Decides when the main connection listens for notifications.
//!
//! The server wakes every listening session for each notification in its database. So a process
//! listens only while it has a waiter, or a lease that is at least a second old.
//!
//! A lease that is granted while the connection does not listen is *unwatched*. If it is still held
//! after a second, the connection starts to listen, and the holders confirm their leases in case
//! they have missed a revocation.

use std::{collections::BTreeSet, time::Duration};

use leasehold::{LeaseId, Timestamp};

use super::activity::Activity;

/// The age from which a lease is worth listening for. A shorter lease thus costs no calls besides
/// its acquire and its release.
const WATCHED_LEASE_AGE: Duration = Duration::from_secs(1);

/// How long a process still listens after a waiter's last call. Waiters call once per second.
const WAITER_RETENTION: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct ListenPolicy {
    should_listen: bool,
    /// Until when there may be a waiter.
    has_waiter_until: Timestamp,
    /// The leases whose revocation may have been missed, as pairs of grant time and id.
    unwatched: BTreeSet<(Timestamp, LeaseId)>,
}

impl ListenPolicy {
    pub(super) const fn should_listen(&self) -> bool {
        self.should_listen
    }

    /// Records that the server has told a waiter to wait.
    pub(super) fn record_waiter(&mut self, now: Timestamp) {
        self.should_listen = true;
        self.has_waiter_until = now + WAITER_RETENTION;
    }

    /// Records a lease that was granted while the connection did not listen.
    pub(super) fn record_grant_while_not_listening(&mut self, id: LeaseId, now: Timestamp) {
        self.unwatched.insert((now, id));
    }

    /// When the oldest unwatched lease reaches [`WATCHED_LEASE_AGE`].
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.unwatched.first().map(|(granted_at, _)| *granted_at + WATCHED_LEASE_AGE)
    }

    /// Starts to listen if an unwatched lease is old enough. Returns whether one is, since the
    /// holders must then confirm their leases.
    pub(super) fn start_if_due(&mut self, activity: &Activity, now: Timestamp) -> bool {
        // Only the oldest lease that is still held matters.
        while self.unwatched.first().is_some_and(|(_, id)| !activity.is_live(*id, now)) {
            self.unwatched.pop_first();
        }

        let is_due = self.next_due().is_some_and(|due| due <= now);
        if is_due {
            self.should_listen = true;
            self.unwatched.clear();
        }
        is_due
    }

    /// Stops listening if there is no waiter, and no lease that is old enough.
    pub(super) fn stop_if_unneeded(&mut self, activity: &Activity, now: Timestamp) {
        let may_have_waiter = now < self.has_waiter_until;
        if !self.should_listen || may_have_waiter {
            return;
        }

        let has_old_lease =
            activity.live_leases(now).any(|(granted_at, _)| granted_at + WATCHED_LEASE_AGE <= now);
        if !has_old_lease {
            self.should_listen = false;
            self.unwatched.extend(activity.live_leases(now));
        }
    }
}
