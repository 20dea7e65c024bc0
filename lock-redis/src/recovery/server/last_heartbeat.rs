//! [`LastHeartbeat`]: what the last successful heartbeat has shown about a server.
//!
//! It is kept when the server begins a new epoch. So this process can tell whether a new epoch is
//! earlier or later than the last one, and whether the server's clock has gone back. For the first
//! comparison, [`stored_start`] parses the epoch that a server has stored.

use std::time::Duration;

use leasehold::Timestamp;
use redis::Value;

use super::epoch_status::QuarantineState;
use crate::{args::micros, recovery::ServerTime, reply};

/// The last successful heartbeat. Until one [has happened](Self::has_happened), each field has its
/// default value.
#[derive(Debug, Default)]
pub(crate) struct LastHeartbeat {
    pub(crate) sent: Timestamp,
    pub(crate) round_trip: Duration,
    /// The time on the server's clock when it responded.
    pub(crate) server_time_then: Option<ServerTime>,
    /// Set if the server's clock is far behind a time that this process has seen before, as after a
    /// failover. The epoch stays closed until the clock reaches this time, so that fencing tokens,
    /// which are taken from the clock, keep increasing.
    pub(crate) clock_must_reach: Option<ServerTime>,
    pub(crate) epoch_id: String,
    pub(crate) epoch_start: ServerTime,
    /// The Redis key that stored the epoch's state, as `<id> <start> ...`.
    pub(crate) epoch_key: Option<String>,
    pub(crate) quarantine_state: QuarantineState,
    /// The number of the latest failover at that time, according to the Sentinels or the Cluster.
    pub(crate) failover: u64,
    /// In a Cluster, how often the server had been flushed by then.
    pub(crate) flushes: u64,
}

impl LastHeartbeat {
    pub(crate) const fn has_happened(&self) -> bool {
        self.server_time_then.is_some()
    }

    /// The time that the server's clock should show now. `None` before the first heartbeat.
    pub(crate) fn server_time(&self, now: Timestamp) -> Option<ServerTime> {
        Some(self.server_time_then? + micros(now.since(self.sent)))
    }

    /// The time after which new fencing tokens are greater than all earlier ones. `None` before the
    /// first heartbeat.
    pub(crate) fn token_floor(&self, now: Timestamp) -> Option<ServerTime> {
        let server_time = self.server_time(now)?;
        Some(self.clock_must_reach.map_or(server_time, |time| time.max(server_time)))
    }

    /// Converts a future time on the server's clock to the local clock.
    pub(crate) fn to_local(&self, time: ServerTime) -> Timestamp {
        let server_time_then = self.server_time_then.unwrap_or_default();
        self.sent + Duration::from_micros(time.saturating_sub(server_time_then))
    }

    /// Whether the epoch's state and the registry have moved to other Redis keys since this
    /// heartbeat. In a Cluster, that happens when their slot leaves the server.
    pub(crate) fn has_moved_keys(&self, current_epoch_key: &str) -> bool {
        self.epoch_key.as_ref().is_some_and(|key| key != current_epoch_key)
    }

    /// Whether this value of the epoch key describes the epoch of this heartbeat.
    pub(crate) fn matches_stored_epoch(&self, stored: &str) -> bool {
        stored.starts_with(&format!("{} {} ", self.epoch_id, self.epoch_start))
    }
}

/// Parses the epoch's start from the value of an epoch key. `None` if there is no value, or if the
/// epoch's id does not begin with `id_prefix`.
pub(crate) fn stored_start(id_prefix: &str, stored: &Value) -> Option<ServerTime> {
    let mut fields = reply::text(stored)?.split(' ');
    let id = fields.next()?;
    let start = fields.next()?;
    if id.starts_with(id_prefix) { start.parse().ok() } else { None }
}
