//! [`EpochStatus`]: the state of a server's quarantine, as the response to a heartbeat shows it.

use std::time::Duration;

use leasehold::{Holder, Timestamp, backend::ServerClock};

use crate::{recovery::ServerTime, reply::Registered};

/// How many of the awaited processes are named in errors and logs.
const MAX_NAMES: usize = 5;

/// The state of a server's quarantine, during which the server grants no new locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum QuarantineState {
    Over,
    /// No process is awaited, so only the minimum duration has yet to pass. This is also assumed
    /// of a server that has not responded yet.
    #[default]
    EndsSoon,
    /// It lasts until the awaited processes are back, or their leases are over.
    AwaitsProcesses,
}

/// An epoch's state according to a heartbeat. Before the first response, the default value stands
/// in for it, and `KnownEpoch` does not count as open.
#[derive(Clone, Debug, Default)]
pub(crate) struct EpochStatus {
    /// The Redis key that stores the epoch's state.
    pub(crate) epoch_key: String,
    /// When the epoch was first recorded.
    pub(crate) epoch_start: ServerTime,
    /// When the server responded. `None` before the first response.
    pub(crate) responded_at: Option<ServerTime>,
    /// When the heartbeat was sent.
    pub(crate) sent: Timestamp,
    /// The latest end of the quarantine. `None` if that is over.
    pub(crate) latest_end_on_server: Option<ServerTime>,
    /// The earliest end of the quarantine, unless an operator ends it.
    pub(crate) earliest_end_local: Timestamp,
    /// How many processes may hold leases and have not reconnected.
    pub(crate) awaited: usize,
    /// Up to [`MAX_NAMES`] of them.
    pub(crate) awaited_sample: Vec<Holder>,
    /// From when leases may be extended, if known: no replaced primary serves an awaited process
    /// after that.
    pub(crate) extends_from: Option<Timestamp>,
}

impl EpochStatus {
    /// Reads the response to a heartbeat that was sent at `sent`, and has arrived `now`.
    pub(crate) fn from_reply(
        reply: &Registered,
        epoch_key: String,
        sent: Timestamp,
        now: Timestamp,
    ) -> Self {
        let from_now = |time: ServerTime| Duration::from_micros(time.saturating_sub(reply.now));
        // The processes with the latest expiries come last, and prolong the quarantine most.
        let awaited_sample =
            reply.awaited.names.iter().rev().take(MAX_NAMES).map(|name| decode_holder(name));

        let extends_from = reply.extends_from.map(|time| {
            // Wait a little longer than the server says, since the local clock may be faster.
            let wait = from_now(time);
            now + wait + wait / (1_000_000 / ServerClock::DRIFT_PPM)
        });

        Self {
            epoch_key,
            epoch_start: reply.epoch_start,
            responded_at: Some(reply.now),
            sent,
            latest_end_on_server: reply
                .earliest_opening
                .map(|end| end.max(reply.awaited.wait_ends_at)),
            earliest_end_local: sent + reply.earliest_opening.map_or(Duration::ZERO, from_now),
            awaited: reply.awaited.count,
            awaited_sample: awaited_sample.collect(),
            extends_from,
        }
    }

    pub(crate) const fn quarantine_state(&self) -> QuarantineState {
        if self.latest_end_on_server.is_none() {
            QuarantineState::Over
        } else if self.awaited == 0 {
            QuarantineState::EndsSoon
        } else {
            QuarantineState::AwaitsProcesses
        }
    }

    /// The latest end of the quarantine as the server stores it, with 0 for an open epoch.
    pub(crate) fn closed_until_or_zero(&self) -> ServerTime {
        self.latest_end_on_server.unwrap_or(0)
    }

    /// How old the epoch was when the server responded.
    pub(crate) const fn epoch_age(&self) -> Duration {
        let Some(responded_at) = self.responded_at else { return Duration::ZERO };
        Duration::from_micros(responded_at.saturating_sub(self.epoch_start))
    }

    /// The maximum remaining quarantine when the server responded.
    pub(crate) const fn time_left(&self) -> Duration {
        match (self.latest_end_on_server, self.responded_at) {
            (Some(end), Some(responded_at)) => {
                Duration::from_micros(end.saturating_sub(responded_at))
            }
            _ => Duration::ZERO,
        }
    }
}

/// Decodes a process's name in the registry, `<id> <holder>`, into a holder.
pub(crate) fn decode_holder(name: &str) -> Holder {
    Holder::decode(match name.split_once(' ') {
        // The id 0 marks the placeholder `UNNAMED` of `scripts/heartbeat/fleet.lua`.
        Some(("0", _)) => "processes of a large fleet whose names were lost",
        Some((_id, holder)) => holder,
        None => name,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timing::RENEWAL_PAUSE;

    #[test]
    fn a_fast_clock_does_not_shorten_the_wait_for_an_old_primary() {
        let reply =
            Registered { now: 5_000_000, extends_from: Some(6_000_000), ..Registered::default() };
        let now = Timestamp::ORIGIN + RENEWAL_PAUSE;

        // The wait of 1 s gets 1% more for drift.
        let status = EpochStatus::from_reply(&reply, String::new(), Timestamp::ORIGIN, now);
        assert_eq!(status.extends_from, Some(now + Duration::from_millis(1_010)));
    }
}
