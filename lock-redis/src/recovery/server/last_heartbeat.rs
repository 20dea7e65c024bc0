//! The result of the last successful heartbeat, which is kept across epochs.

use std::time::Duration;

use leasehold::Timestamp;

use super::epoch::Grants;
use crate::args::micros;

/// Numbers that are times are µs of the server's clock.
#[derive(Debug, Default)]
pub(crate) struct LastHeartbeat {
    pub(crate) sent: Timestamp,
    pub(crate) round_trip: Duration,
    /// When the server responded. Zero if it never has.
    pub(crate) at: u64,
    /// The time of an earlier clock, if the epoch stays closed until the server's has reached that.
    pub(crate) awaited_time: u64,
    /// The id of its epoch, and when that epoch was first recorded.
    pub(crate) epoch_id: String,
    pub(crate) since: u64,
    /// The name on the server under which that epoch is recorded.
    pub(crate) name: String,
    pub(crate) grants: Grants,
    /// The number of the latest failover at that time, if there is a majority that counts them.
    pub(crate) failover: u64,
    /// In a Cluster, how often the server had been flushed by then.
    pub(crate) flushes: u64,
}

impl LastHeartbeat {
    /// The time after which new tokens are greater than all earlier ones.
    pub(crate) fn latest_time(&self, now: Timestamp) -> u64 {
        self.server_time(now).max(self.awaited_time)
    }

    /// The time that the server's clock should show now. Zero if it was never seen.
    pub(crate) fn server_time(&self, now: Timestamp) -> u64 {
        if self.at == 0 { 0 } else { self.at + micros(now.since(self.sent)) }
    }

    /// The local instant of a time to come on the server's clock.
    pub(crate) fn local(&self, time: u64) -> Timestamp {
        self.sent + Duration::from_micros(time.saturating_sub(self.at))
    }

    /// Whether the server now records its epoch, and keeps its registry, under another name.
    pub(crate) fn had_another_name(&self, name: &str) -> bool {
        !self.name.is_empty() && self.name != name
    }

    /// Whether this value under that name stands for the same epoch.
    pub(crate) fn was_in(&self, recorded: &str) -> bool {
        recorded.starts_with(&format!("{} {} ", self.epoch_id, self.since))
    }
}
