//! The outcomes that a call can return.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Call, Mode};

/// The reason why a `try_acquire` was not granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContentionReason {
    /// A conflicting lease is live.
    Lease,
    /// Another request is ahead in the queue.
    Queue,
    /// The server does not grant yet, because it may have lost data.
    Quarantine,
}

/// Whether a failed call may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// The call definitely had no effect.
    None,
    /// The call may have taken effect, or may still do so until the operation is settled.
    Unknown,
}

/// A live lease, as returned by `inspect`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaseView {
    /// Its fencing token.
    pub token: u64,
    /// Its mode, if `inspect` shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// Its remaining TTL in nanoseconds, if `inspect` shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ns: Option<u64>,
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Outcome {
    /// `try_acquire`, `acquire`: the lease is live.
    Granted {
        /// The fencing token, one for all keys of the request.
        token: u64,
        /// The granted TTL, in nanoseconds.
        ttl_ns: u64,
    },
    /// `try_acquire`: the key is contended.
    Held {
        /// What prevented the grant.
        reason: ContentionReason,
    },
    /// `acquire`: the deadline passed. The caller holds nothing, and has left the queue.
    TimedOut,
    /// `acquire`: the deadline passed while the server was in quarantine.
    Quarantined,
    /// `extend`: the lease was renewed.
    Extended,
    /// `downgrade`: the lease is a read lock.
    Downgraded,
    /// `extend`, `downgrade`: the lease is gone.
    Lost,
    /// `release`: the lease was released.
    Released,
    /// `release`: the lease was not live.
    NotHeld,
    /// `inspect`: the state of the key at one instant.
    State {
        /// The live leases.
        leases: Vec<LeaseView>,
        /// The number of waiters, if `inspect` shows it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        waiters: Option<usize>,
    },
    /// `revoke` or `revoke_lease`: the live leases that the call names were removed.
    Revoked {
        /// The number of removed leases.
        leases: usize,
    },
    /// The call failed.
    Error {
        /// Whether the call may have taken effect anyway.
        effect: Effect,
        /// The kind of error, such as `timeout`. The checker ignores it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        kind: Option<Arc<str>>,
    },
}

impl Outcome {
    /// Creates an error outcome whose effect is unknown.
    #[must_use]
    pub fn unknown() -> Self {
        Self::Error { effect: Effect::Unknown, kind: None }
    }

    /// Returns `true` for an error whose effect is unknown.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Error { effect: Effect::Unknown, .. })
    }

    /// Returns `true` for a wait that reached its deadline.
    #[must_use]
    pub fn is_timed_out(&self) -> bool {
        matches!(self, Self::TimedOut | Self::Quarantined)
    }

    /// Whether the outcome reports that the server was in quarantine.
    pub(crate) fn reports_quarantine(&self) -> bool {
        matches!(self, Self::Held { reason: ContentionReason::Quarantine } | Self::Quarantined)
    }

    /// Whether this fencing token appears in the outcome.
    pub(super) fn contains_token(&self, token: u64) -> bool {
        match self {
            Self::Granted { token: granted, .. } => *granted == token,
            Self::State { leases, .. } => leases.iter().any(|view| view.token == token),
            _ => false,
        }
    }

    /// Returns `true` if this kind of outcome is a valid response to `call`.
    #[must_use]
    pub fn answers(&self, call: &Call) -> bool {
        match self {
            Self::Granted { .. } => call.request().is_some(),
            Self::Held { .. } => matches!(call, Call::TryAcquire(_)),
            Self::TimedOut | Self::Quarantined => matches!(call, Call::Acquire { .. }),
            Self::Extended => matches!(call, Call::Extend { .. }),
            Self::Downgraded => matches!(call, Call::Downgrade { .. }),
            Self::Lost => matches!(call, Call::Extend { .. } | Call::Downgrade { .. }),
            Self::Released | Self::NotHeld => matches!(call, Call::Release { .. }),
            Self::State { .. } => matches!(call, Call::Inspect { .. }),
            Self::Revoked { .. } => matches!(call, Call::Revoke { .. } | Call::RevokeLease { .. }),
            Self::Error { .. } => true,
        }
    }
}
