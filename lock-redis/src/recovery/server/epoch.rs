//! This process's view of a server's current epoch, and of its recovery progress.
//!
//! A [`KnownEpoch`] combines two independent things. Its [`EpochStatus`] is the server's side:
//! whether the quarantine has ended, and for whom it waits. Its [`Phase`] is this process's side:
//! how far it has come with reclaiming its own leases.

use std::time::Duration;

use leasehold::{Holder, Timestamp, backend::ServerClock};

use crate::{
    recovery::ServerTime,
    reply::Registered,
    timing::{HEARTBEAT_INTERVAL, RENEWAL_PAUSE},
};

/// How many of the awaited processes are named in errors and logs.
const MAX_NAMES: usize = 5;

/// An epoch of a server: one process (`run_id`) with one replication history (`master_replid`). A
/// restart, a failover or a flush begins the next one, perhaps without some of the data.
#[derive(Debug)]
pub(crate) struct KnownEpoch {
    /// Counts the epochs that this process has switched to. After a flush, the id is the same.
    pub(crate) number: u64,
    pub(crate) id: String,
    origin: Origin,
    /// Identifies the primary that the Sentinels or the Cluster had elected when this process first
    /// connected. A successor may be elected before the first heartbeat is acknowledged.
    pub(crate) elected: Option<u64>,
    /// When this process sent its first acknowledged heartbeat in the epoch. Until then, when it
    /// first connected.
    pub(crate) joined_at: Timestamp,
    phase: Phase,
    /// The response to the epoch's last heartbeat.
    pub(crate) status: EpochStatus,
    /// When the epoch first became [settled](Phase::Settled). All later grants come from this
    /// epoch.
    pub(crate) settled_at: Option<Timestamp>,
    /// With Sentinel, the server time at which all replicas first confirmed this primary. The old
    /// primary is one of those replicas, so it has served no client since.
    pub(crate) followed_from: Option<ServerTime>,
    /// How many leases this process has reclaimed in the epoch.
    pub(crate) reclaimed_count: usize,
    /// Whether the start of the quarantine was logged, and its end not yet.
    pub(crate) is_logged_as_closed: bool,
    /// Whether the warning that absent processes prolong the quarantine was logged.
    pub(crate) has_logged_awaited: bool,
}

/// This process's recovery progress in an epoch. It only advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The server may not know all leases of this process, so none is acquired or extended.
    Reclaiming,
    /// The server knows all leases of this process, and no longer awaits it.
    Settled,
    /// The latest releases were reclaimed too.
    Complete,
    /// No response from this epoch counts any more, and its connections are replaced.
    Ended,
}

/// How an epoch relates to the process's previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The first epoch, one after a restart or a failover, or one that follows a closed epoch of
    /// the same server.
    New,
    /// The server is the same, and was open. It may have been flushed since.
    SameServer,
    /// The previous epoch began later than this one. Other holders are returning from it too.
    Back,
}

/// The state of a server's quarantine, during which the server grants no new locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum QuarantineState {
    Over,
    /// No process is awaited, so only the minimum duration has yet to pass.
    #[default]
    EndsSoon,
    /// It lasts until the awaited processes are back, or their leases are over.
    AwaitsProcesses,
}

/// An epoch's state according to a heartbeat.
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
    pub(crate) closed_until: Option<ServerTime>,
    /// The earliest end of the quarantine, unless an operator ends it.
    pub(crate) earliest_end: Timestamp,
    /// How many processes may hold leases and have not reconnected.
    pub(crate) awaited: usize,
    /// Up to [`MAX_NAMES`] of them.
    pub(crate) awaited_sample: Vec<Holder>,
    /// From when leases may be extended, if known: no replaced primary serves an awaited process
    /// after that.
    pub(crate) extends_from: Option<Timestamp>,
}

impl EpochStatus {
    /// Reads the response to a heartbeat that was sent at `sent`, and has arrived `now`. In the
    /// response, a time of 0 stands for none.
    pub(crate) fn from_reply(
        reply: &Registered,
        epoch_key: String,
        sent: Timestamp,
        now: Timestamp,
    ) -> Self {
        let from_now = |time: ServerTime| Duration::from_micros(time.saturating_sub(reply.now));
        let awaited_sample =
            reply.awaited.names.iter().rev().take(MAX_NAMES).map(|name| decode_holder(name));

        // Wait a little longer than the server says, since the local clock may be the faster one.
        let wait = from_now(reply.extends_from);
        let drift = wait / (1_000_000 / ServerClock::DRIFT_PPM);
        let extends_from = now + wait + drift;

        Self {
            epoch_key,
            epoch_start: reply.epoch_start,
            responded_at: Some(reply.now),
            sent,
            closed_until: (reply.earliest_opening != 0)
                .then(|| reply.earliest_opening.max(reply.awaited.ends)),
            earliest_end: sent + from_now(reply.earliest_opening),
            awaited: reply.awaited.count,
            awaited_sample: awaited_sample.collect(),
            extends_from: (reply.extends_from != 0).then_some(extends_from),
        }
    }

    pub(crate) const fn quarantine_state(&self) -> QuarantineState {
        if self.closed_until.is_none() {
            QuarantineState::Over
        } else if self.awaited == 0 {
            QuarantineState::EndsSoon
        } else {
            QuarantineState::AwaitsProcesses
        }
    }

    /// The latest end of the quarantine as the server stores it, with 0 for an open epoch.
    pub(crate) fn closed_until_or_zero(&self) -> ServerTime {
        self.closed_until.unwrap_or(0)
    }

    /// How old the epoch was when the server responded.
    pub(crate) const fn age(&self) -> Duration {
        let Some(responded_at) = self.responded_at else { return Duration::ZERO };
        Duration::from_micros(responded_at.saturating_sub(self.epoch_start))
    }

    /// The maximum remaining quarantine when the server responded.
    pub(crate) const fn left(&self) -> Duration {
        match (self.closed_until, self.responded_at) {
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

impl KnownEpoch {
    pub(crate) fn new(number: u64, id: String, origin: Origin, joined_at: Timestamp) -> Self {
        Self {
            number,
            id,
            origin,
            elected: None,
            joined_at,
            phase: Phase::Reclaiming,
            status: EpochStatus::default(),
            settled_at: None,
            followed_from: None,
            reclaimed_count: 0,
            is_logged_as_closed: false,
            has_logged_awaited: false,
        }
    }

    pub(crate) const fn phase(&self) -> Phase {
        self.phase
    }

    pub(crate) fn advance(&mut self, phase: Phase) {
        self.phase = self.phase.max(phase);
    }

    /// Whether the responses from the epoch with this number count.
    pub(crate) fn is_current(&self, number: u64) -> bool {
        self.number == number && self.phase != Phase::Ended
    }

    pub(crate) const fn is_settled(&self) -> bool {
        matches!(self.phase, Phase::Settled | Phase::Complete)
    }

    /// Whether this process has settled after that instant, and the server is still closed. All
    /// other processes are then coming back too, and the next heartbeat follows within a second.
    pub(crate) fn has_just_settled(&self, instant: Timestamp) -> bool {
        self.is_settled() && !self.is_open() && self.settled_at > Some(instant)
    }

    /// Whether the server has responded to a heartbeat of this process in this epoch.
    pub(crate) const fn has_response(&self) -> bool {
        self.status.responded_at.is_some()
    }

    /// Whether the server grants new locks.
    pub(crate) const fn is_open(&self) -> bool {
        self.has_response() && self.status.closed_until.is_none()
    }

    /// What this process knows of the epoch, as an argument of the heartbeat script: the epoch's
    /// start once the server has responded, and until then how this process came to the epoch.
    pub(crate) fn known_epoch_arg(&self) -> String {
        if self.has_response() {
            return self.status.epoch_start.to_string();
        }
        match self.origin {
            Origin::New | Origin::SameServer => "new".to_owned(),
            Origin::Back => "back".to_owned(),
        }
    }

    /// How long this epoch must stay closed if it is also new to the server. A flush closes no
    /// connection, so a holder without a subscription notices it only at its next heartbeat.
    pub(crate) fn min_quarantine(&self) -> Duration {
        if self.origin == Origin::SameServer {
            HEARTBEAT_INTERVAL + RENEWAL_PAUSE
        } else {
            Duration::ZERO
        }
    }

    /// When the epoch was first recorded, on the local clock. This can be up to a round trip too
    /// early.
    pub(crate) fn began(&self) -> Timestamp {
        self.status.sent.before(self.status.age())
    }

    /// How much longer its quarantine lasts at most.
    pub(crate) fn remaining_quarantine(&self, now: Timestamp) -> Duration {
        self.status.left().saturating_sub(now.since(self.status.sent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_clock_does_not_shorten_the_wait_for_an_old_primary() {
        let reply = Registered { now: 5_000_000, extends_from: 6_000_000, ..Registered::default() };
        let now = Timestamp::ORIGIN + RENEWAL_PAUSE;

        // The wait of 1 s gets 1% more for drift.
        let status = EpochStatus::from_reply(&reply, String::new(), Timestamp::ORIGIN, now);
        assert_eq!(status.extends_from, Some(now + Duration::from_millis(1_010)));
    }
}
