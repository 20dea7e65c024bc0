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
    /// How many replicas the primary had at its last heartbeat.
    replicas: usize,
    /// How many replicas it had at most, without those that count as removed.
    expected: usize,
    /// When a replica last left.
    last_departure: Timestamp,
    /// When the last search began.
    last_search: Timestamp,
}

impl SuccessorSearch {
    /// Records how many replicas a heartbeat has shown.
    pub(super) fn record(&mut self, replicas: usize, now: Timestamp) {
        if replicas < self.replicas {
            self.last_departure = now;
        }
        self.replicas = replicas;
        self.expected = self.expected.max(replicas);
    }

    /// Whether the primary has a replica, or one has left that is still searched for.
    pub(super) const fn expects_replica(&self) -> bool {
        self.expected > 0
    }

    /// Returns whether a search is due, and if so records that it begins. `awaited_for` is how long
    /// a successor would wait for this process, which must find it well within that time.
    pub(crate) fn begin(&mut self, awaited_for: Duration, now: Timestamp) -> bool {
        let since_departure = now.since(self.last_departure);
        if since_departure > SEARCH_TIME {
            self.expected = self.replicas;
        }

        let interval = if since_departure < FREQUENT_SEARCH_TIME {
            Duration::ZERO
        } else {
            MAX_INTERVAL.min(awaited_for / 2)
        };
        let is_due = self.replicas < self.expected && now.since(self.last_search) >= interval;
        if is_due {
            self.last_search = now;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp::ORIGIN + Duration::from_secs(second)
    }

    /// Counts the searches during these `seconds`, with a heartbeat every 3 s, if the only replica
    /// has left at second 0.
    fn searches(awaited_for: Duration, seconds: std::ops::Range<u64>) -> usize {
        let mut search = SuccessorSearch::default();
        search.record(1, at(0));
        search.record(0, at(0));
        seconds.step_by(3).filter(|second| search.begin(awaited_for, at(*second))).count()
    }

    #[test]
    fn searches_slow_down_after_a_minute_and_end_after_an_hour() {
        let long_wait = Duration::from_secs(42);
        let short_wait = Duration::from_secs(12);

        assert_eq!(searches(long_wait, 0..60), 20);
        assert_eq!(searches(long_wait, 60..120), 4);
        assert_eq!(searches(short_wait, 60..120), 10);
        assert_eq!(searches(long_wait, 3_601..3_700), 0);
    }
}
