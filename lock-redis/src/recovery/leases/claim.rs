//! A lease on one key, in the words of `reclaim.lua`.

use std::time::Duration;

use crate::args::micros;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) key: String,
    /// Its id, minimum hold and holder.
    pub(crate) holder: String,
    pub(crate) token: u64,
    pub(crate) left: Duration,
    pub(crate) age: Duration,
    pub(crate) mode: String,
}

/// As what a lease is reclaimed. `was_used`: its holder has relied on it in this epoch, and does
/// not know yet whether that was right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claimed {
    Held,
    /// Held, and its slot came from another server, which may have lost it.
    Moved,
    /// Released, but its minimum hold goes on.
    OnHold {
        was_used: bool,
    },
    /// Its release has no answer yet.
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

    /// Its arguments of `reclaim.lua`.
    pub(crate) fn args(&self, claimed: Claimed) -> [String; 3] {
        let used = if claimed == Claimed::Moved { 2 } else { u8::from(claimed.was_used()) };
        let state = match claimed {
            Claimed::Held | Claimed::Moved => '-',
            Claimed::OnHold { .. } => 'r',
            Claimed::Releasing { .. } => 'u',
            Claimed::Released => 'x',
        };
        let numbers =
            format!("{} {} {} {state} {used}", self.token, micros(self.left), micros(self.age));
        [self.holder.clone(), numbers, self.mode.clone()]
    }
}
