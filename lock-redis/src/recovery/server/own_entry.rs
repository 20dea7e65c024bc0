//! [`OwnEntry`]: what this process knows of its own entry in a server's registry.
//!
//! The entry says until when this process may hold leases, and a new epoch waits for it. Each
//! heartbeat renews or removes the entry.

use std::time::Duration;

use leasehold::Timestamp;

use crate::{recovery::ServerTime, timing::HEARTBEAT_INTERVAL};

#[derive(Debug, Default)]
pub(crate) struct OwnEntry {
    /// A lower bound on the entry's expiry.
    pub(crate) until: Timestamp,
    /// The expiry exactly as the server stores it. `None` while a heartbeat is unacknowledged.
    pub(crate) stored_end: Option<ServerTime>,
    /// Whether the last heartbeat has left no entry, on a server without replicas.
    pub(crate) is_removed: bool,
    /// The longest TTL that the entry has had since the last periodic heartbeat.
    pub(crate) ttl: Duration,
    /// The last three grants, oldest first.
    last_grants: [Option<RecentGrant>; 3],
}

#[derive(Clone, Copy, Debug)]
struct RecentGrant {
    received: Timestamp,
    ttl: Duration,
}

impl OwnEntry {
    pub(crate) const fn note_grant(&mut self, ttl: Duration, now: Timestamp) {
        let [_, second, third] = self.last_grants;
        self.last_grants = [second, third, Some(RecentGrant { received: now, ttl })];
    }

    /// The TTL for which this process stays registered between its locks, so that the next grant
    /// needs no heartbeat. That is the longest of the last three grants if they all came within a
    /// heartbeat interval, and otherwise zero.
    pub(crate) fn recent_ttl(&self, now: Timestamp) -> Duration {
        let [Some(first), Some(second), Some(third)] = self.last_grants else {
            return Duration::ZERO;
        };
        let is_busy = now.since(first.received) < HEARTBEAT_INTERVAL;
        if is_busy { first.ttl.max(second.ttl).max(third.ttl) } else { Duration::ZERO }
    }
}
