//! [`Claim`]: a lease on one key, in the form in which it is sent to `reclaim.lua`.
//!
//! To *reclaim* a lease is to store it again on a server that may have lost it. Claims are built
//! from this process's lease table, and from the manifests of absent processes.

use std::time::Duration;

use crate::{args::micros, scripts::constants};

/// All that a server needs to store a lease on one key again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    /// The Redis key of the *record*, the value in which the server stores the lock.
    pub(crate) record: String,
    /// The lease's id, minimum hold and holder, separated by spaces, as the record stores them.
    pub(crate) identity: String,
    pub(crate) token: u64,
    /// The time until the lease expires.
    pub(crate) left: Duration,
    /// The time since it was granted.
    pub(crate) age: Duration,
    /// The mode and permits, as encoded by `args::mode`.
    pub(crate) mode: String,
}

/// The state in which a lease is reclaimed.
///
/// `was_used` means that the holder kept working after the server may have lost the lease, and so
/// must be told if the key was granted to another process meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimState {
    Held,
    /// Held, and its slot came from another server, which may have lost it.
    Moved,
    /// Released, but still within its minimum hold.
    OnHold {
        was_used: bool,
    },
    /// Its release has no response yet.
    Releasing {
        was_used: bool,
    },
    Released,
}

impl ClaimState {
    pub(crate) const fn is_held(self) -> bool {
        matches!(self, Self::Held | Self::Moved)
    }

    /// Whether the holder has relied on the lease since the server may have lost it.
    pub(crate) const fn was_used(self) -> bool {
        match self {
            Self::Held | Self::Moved => true,
            Self::OnHold { was_used } | Self::Releasing { was_used } => was_used,
            Self::Released => false,
        }
    }
}

impl Claim {
    /// The lease id, in hex.
    pub(crate) fn id(&self) -> &str {
        self.identity.split(' ').next().unwrap_or_default()
    }

    /// The claim's three arguments for `reclaim.lua`: its identity, its numbers and its mode.
    pub(crate) fn args(&self, state: ClaimState) -> [String; 3] {
        let usage = match state {
            ClaimState::Moved => constants::USED_BEFORE_MIGRATION,
            _ if state.was_used() => constants::USED_IN_EPOCH,
            _ => constants::USED_EARLIER,
        };
        let state_code = match state {
            ClaimState::Held | ClaimState::Moved => constants::STATE_HELD,
            ClaimState::OnHold { .. } => constants::STATE_ON_HOLD,
            ClaimState::Releasing { .. } => constants::STATE_RELEASING,
            ClaimState::Released => constants::STATE_RELEASED,
        };
        let numbers = format!(
            "{} {} {} {state_code} {usage}",
            self.token,
            micros(self.left),
            micros(self.age)
        );
        [self.identity.clone(), numbers, self.mode.clone()]
    }
}
