//! The result of the last successful heartbeat, which is kept across epochs.

use std::time::Duration;

use leasehold::Timestamp;
use redis::Value;

use super::epoch::Grants;
use crate::{args::micros, reply};

/// The last successful heartbeat. Integer times are in µs of the server's clock.
#[derive(Debug, Default)]
pub(crate) struct LastHeartbeat {
    pub(crate) sent: Timestamp,
    pub(crate) round_trip: Duration,
    /// When the server responded. Zero if it never has.
    pub(crate) at: u64,
    /// The time that an earlier clock had reached, if the epoch stays closed until the server's
    /// clock reaches it.
    pub(crate) awaited_time: u64,
    /// The id of its epoch, and when that epoch was first recorded.
    pub(crate) epoch_id: String,
    pub(crate) since: u64,
    /// The Redis key that stores that epoch's state.
    pub(crate) epoch_key: String,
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

    /// Converts a future server time to a local instant.
    pub(crate) fn local(&self, time: u64) -> Timestamp {
        self.sent + Duration::from_micros(time.saturating_sub(self.at))
    }

    /// Whether the epoch's state and the registry have moved to other Redis keys since this
    /// heartbeat.
    pub(crate) fn has_moved_keys(&self, epoch_key: &str) -> bool {
        !self.epoch_key.is_empty() && self.epoch_key != epoch_key
    }

    /// Whether this stored epoch state belongs to the same epoch as this heartbeat.
    pub(crate) fn was_in(&self, recorded: &str) -> bool {
        recorded.starts_with(&format!("{} {} ", self.epoch_id, self.since))
    }
}

/// The start of the epoch in this stored state, if its id begins with `stem`.
pub(crate) fn stored_start(stem: &str, stored: &Value) -> Option<u64> {
    let mut fields = reply::text(stored)?.split(' ');
    fields.next().filter(|id| id.starts_with(stem))?;
    fields.next()?.parse().ok()
}
