//! A lease on one key, encoded as an argument of `reclaim.lua`.

use std::time::Duration;

use crate::{args::micros, scripts::constants};

/// All that a server needs to store a lease on one key again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    /// The Redis key of the record.
    pub(crate) key: String,
    /// The lease's id, minimum hold and holder, as the record stores them.
    pub(crate) holder: String,
    pub(crate) token: u64,
    /// The time until the lease expires.
    pub(crate) left: Duration,
    /// The time since it was granted.
    pub(crate) age: Duration,
    /// The mode and permits, as encoded by `args::mode`.
    pub(crate) mode: String,
}

/// The state in which a lease is reclaimed. `was_used` means that its holder has relied on it in
/// this epoch, and does not know yet whether that was safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claimed {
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

impl Claimed {
    pub(crate) const fn is_held(self) -> bool {
        matches!(self, Self::Held | Self::Moved)
    }

    /// Whether it matters to the holder if the key was granted in this epoch.
    pub(crate) const fn was_used(self) -> bool {
        match self {
            Self::Held | Self::Moved => true,
            Self::OnHold { was_used } | Self::Releasing { was_used } => was_used,
            Self::Released => false,
        }
    }
}

impl Claim {
    pub(crate) fn id(&self) -> &str {
        self.holder.split(' ').next().unwrap_or_default()
    }

    /// The claim's arguments for `reclaim.lua`.
    pub(crate) fn args(&self, claimed: Claimed) -> [String; 3] {
        let used = match claimed {
            Claimed::Moved => constants::USED_BEFORE_MIGRATION,
            _ if claimed.was_used() => constants::USED_IN_EPOCH,
            _ => constants::USED_EARLIER,
        };
        let state = match claimed {
            Claimed::Held | Claimed::Moved => constants::STATE_HELD,
            Claimed::OnHold { .. } => constants::STATE_ON_HOLD,
            Claimed::Releasing { .. } => constants::STATE_RELEASING,
            Claimed::Released => constants::STATE_RELEASED,
        };
        let numbers =
            format!("{} {} {} {state} {used}", self.token, micros(self.left), micros(self.age));
        [self.holder.clone(), numbers, self.mode.clone()]
    }
}
