//! Decides when to check whether a replica that has left has taken over the primary's address.
//!
//! A search is a new connection to that address (`node/successor.rs`). It runs while the primary
//! has fewer replicas than it had before: often at first, then less often, and for an hour at most.

use std::time::Duration;

use leasehold::Timestamp;

/// For this long after a replica has left, each heartbeat is followed by a search.
const FREQUENT_SEARCH_TIME: Duration = Duration::from_secs(60);
/// The longest interval between later searches, each of which costs a handshake.
const MAX_INTERVAL: Duration = Duration::from_secs(15);
/// After this long, a replica that has left counts as removed.
const SEARCH_TIME: Duration = Duration::from_hours(1);

#[derive(Debug, Default)]
pub(crate) struct SuccessorSearch {
    /// How many replicas the primary had at its last heartbeat, and how many it had at most.
    replicas: usize,
    expected: usize,
    /// When a replica last left.
    left: Timestamp,
    /// When the last search began.
    searched: Timestamp,
}

impl SuccessorSearch {
    pub(super) fn record(&mut self, replicas: usize, now: Timestamp) {
        if replicas < self.replicas {
            self.left = now;
        }
        self.replicas = replicas;
        self.expected = self.expected.max(replicas);
    }

    /// Whether the primary has a replica, or one has left that is still searched for.
    pub(super) const fn expects_replica(&self) -> bool {
        self.expected > 0
    }

    /// Returns whether a search is due, and records it. A successor would wait for this process for
    /// `awaited_for`.
    pub(crate) fn begin(&mut self, awaited_for: Duration, now: Timestamp) -> bool {
        let age = now.since(self.left);
        if age > SEARCH_TIME {
            self.expected = self.replicas;
        }

        let is_due = self.replicas < self.expected
            && (age < FREQUENT_SEARCH_TIME
                || now.since(self.searched) >= MAX_INTERVAL.min(awaited_for / 2));
        if is_due {
            self.searched = now;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn searches_slow_down_after_a_minute_and_end_after_an_hour() {
        let at = |seconds| Timestamp::ORIGIN + Duration::from_secs(seconds);
        let count = |awaited_for, seconds: std::ops::Range<u64>| {
            let mut search = SuccessorSearch::default();
            search.record(1, at(0));
            search.record(0, at(0));
            let awaited_for = Duration::from_secs(awaited_for);
            seconds.step_by(3).filter(|second| search.begin(awaited_for, at(*second))).count()
        };

        assert_eq!(count(42, 0..60), 20);
        assert_eq!(count(42, 60..120), 4);
        assert_eq!(count(12, 60..120), 10);
        assert_eq!(count(42, 3_601..3_700), 0);
    }
}
