//! This process's view of a server's current epoch, and of its recovery progress.
//!
//! The main parts of a [`KnownEpoch`] are independent. Its [`EpochStatus`] is the server's side:
//! whether the quarantine has ended, and for whom it waits. Its [`Phase`] is this process's side:
//! how far it has come with reclaiming its own leases. The other fields say how the epoch began,
//! and what was logged about it.

use std::time::Duration;

use leasehold::Timestamp;

use super::epoch_status::EpochStatus;
use crate::{
    recovery::{ServerTime, majority::ElectionId},
    timing::{HEARTBEAT_INTERVAL, RENEWAL_PAUSE},
};

/// An epoch of a server: one process (`run_id`) with one replication history (`master_replid`). A
/// restart, a failover or a flush begins the next one, perhaps without some of the data.
#[derive(Debug)]
pub(crate) struct KnownEpoch {
    /// Counts the epochs that this process has switched to. After a flush, the id is the same.
    pub(crate) number: u64,
    pub(crate) id: String,
    origin: Origin,
    /// The latest election when this process first connected. `Trust` compares later ones with it,
    /// to tell a new primary from a new address of this one.
    pub(crate) elected: Option<ElectionId>,
    /// When this process sent its first acknowledged heartbeat in the epoch. Until then, when it
    /// first connected.
    pub(crate) joined_at: Timestamp,
    phase: Phase,
    /// The response to the epoch's last heartbeat, once it [has one](Self::has_response).
    pub(crate) status: EpochStatus,
    /// When the epoch first became [settled](Phase::Settled). All later grants come from this
    /// epoch.
    pub(crate) settled_at: Option<Timestamp>,
    /// With Sentinel, the server time at which all replicas first confirmed this primary. The old
    /// primary is one of those replicas, so it has served no client since.
    pub(crate) followed_from: Option<ServerTime>,
    /// How many leases this process has reclaimed in the epoch.
    pub(crate) reclaimed_count: usize,
    pub(crate) logged: Logged,
}

/// What the log has said about an epoch, so that it is said only once.
#[derive(Debug, Default)]
pub(crate) struct Logged {
    /// The start of the quarantine was logged, and its end not yet.
    pub(crate) is_in_quarantine: bool,
    pub(crate) has_warned_of_awaited: bool,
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
    /// This process returns to an older epoch after it has used a newer one, as other holders do.
    ReturnToOlder,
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
            logged: Logged::default(),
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
    pub(crate) fn is_closed_and_settled_after(&self, instant: Timestamp) -> bool {
        self.is_settled() && !self.is_open() && self.settled_at.is_some_and(|at| at > instant)
    }

    /// Whether the server has responded to a heartbeat of this process in this epoch.
    pub(crate) const fn has_response(&self) -> bool {
        self.status.responded_at.is_some()
    }

    /// Whether the server grants new locks.
    pub(crate) const fn is_open(&self) -> bool {
        self.has_response() && self.status.latest_end_on_server.is_none()
    }

    /// What this process knows of the epoch, as an argument of the heartbeat script: the epoch's
    /// start once the server has responded, and until then how this process came to the epoch.
    pub(crate) fn known_epoch_arg(&self) -> String {
        if self.has_response() {
            return self.status.epoch_start.to_string();
        }
        match self.origin {
            Origin::New | Origin::SameServer => "new".to_owned(),
            Origin::ReturnToOlder => "back".to_owned(),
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
        self.status.sent.before(self.status.epoch_age())
    }

    /// How much longer its quarantine lasts at most.
    pub(crate) fn remaining_quarantine(&self, now: Timestamp) -> Duration {
        self.status.time_left().saturating_sub(now.since(self.status.sent))
    }
}
