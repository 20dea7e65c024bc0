//! The calls that a history can contain, and their arguments.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The mode of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Mode {
    /// No other lease may be live on the key.
    Exclusive,
    /// Other shared leases may be live on the key.
    Shared {
        /// The maximum number of permits held at once, or `None` for no limit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        limit: Option<u32>,
    },
}

fn one() -> u32 {
    1
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_one(value: &u32) -> bool {
    *value == 1
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// A request for a lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaseRequest {
    /// An alias for the lease id, such as `c1.7`. The id itself is secret and is never recorded. An
    /// alias always stands for the same id.
    pub lease: Arc<str>,
    /// The keys to lock. They are granted atomically, with one token.
    pub keys: Vec<Arc<str>>,
    /// Exclusive or shared.
    pub mode: Mode,
    /// The number of permits that a shared lease takes. The default is 1.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub permits: u32,
    /// The requested TTL, in nanoseconds.
    pub ttl_ns: u64,
    /// The minimum hold, in nanoseconds: how long the key stays locked even if the lease is
    /// released or expires.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub min_hold_ns: u64,
}

impl LeaseRequest {
    /// Creates a request for an exclusive lease on one key, without a minimum hold.
    #[must_use]
    pub fn exclusive(lease: impl Into<Arc<str>>, key: impl Into<Arc<str>>, ttl_ns: u64) -> Self {
        Self {
            lease: lease.into(),
            keys: vec![key.into()],
            mode: Mode::Exclusive,
            permits: 1,
            ttl_ns,
            min_hold_ns: 0,
        }
    }
}

/// A call to a lock backend, with its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Call {
    /// Tries once, without waiting.
    TryAcquire(LeaseRequest),
    /// Waits in the queue until the deadline.
    Acquire {
        /// The requested lease.
        request: LeaseRequest,
        /// The deadline, in nanoseconds of the recorder's clock.
        deadline_ns: u64,
    },
    /// Renews a live lease on one key.
    Extend {
        /// The lease.
        lease: Arc<str>,
        /// The key.
        key: Arc<str>,
        /// The new TTL, in nanoseconds.
        ttl_ns: u64,
    },
    /// Turns an exclusive lease on one key into a read lock: shared, with one permit and no limit.
    Downgrade {
        /// The lease.
        lease: Arc<str>,
        /// The key.
        key: Arc<str>,
    },
    /// Releases a lease on one key.
    Release {
        /// The lease.
        lease: Arc<str>,
        /// The key.
        key: Arc<str>,
    },
    /// Reads a key's leases and the number of its waiters.
    Inspect {
        /// The key.
        key: Arc<str>,
    },
    /// Removes every live lease of a key (administration).
    Revoke {
        /// The key.
        key: Arc<str>,
    },
    /// Removes the lease with this token from a key, or its minimum hold (administration).
    RevokeLease {
        /// The key.
        key: Arc<str>,
        /// The lease's fencing token.
        token: u64,
    },
}

impl Call {
    /// Returns the keys that the call uses.
    #[must_use]
    pub fn keys(&self) -> &[Arc<str>] {
        match self {
            Self::TryAcquire(request) | Self::Acquire { request, .. } => &request.keys,
            Self::Extend { key, .. }
            | Self::Downgrade { key, .. }
            | Self::Release { key, .. }
            | Self::Inspect { key }
            | Self::Revoke { key }
            | Self::RevokeLease { key, .. } => std::slice::from_ref(key),
        }
    }

    /// Returns the alias of the call's lease, or `None` for `inspect` and revocations.
    #[must_use]
    pub fn lease(&self) -> Option<&Arc<str>> {
        match self {
            Self::TryAcquire(request) | Self::Acquire { request, .. } => Some(&request.lease),
            Self::Extend { lease, .. }
            | Self::Downgrade { lease, .. }
            | Self::Release { lease, .. } => Some(lease),
            Self::Inspect { .. } | Self::Revoke { .. } | Self::RevokeLease { .. } => None,
        }
    }

    /// Returns the request if the call is an acquire.
    #[must_use]
    pub fn request(&self) -> Option<&LeaseRequest> {
        match self {
            Self::TryAcquire(request) | Self::Acquire { request, .. } => Some(request),
            Self::Extend { .. }
            | Self::Downgrade { .. }
            | Self::Release { .. }
            | Self::Inspect { .. }
            | Self::Revoke { .. }
            | Self::RevokeLease { .. } => None,
        }
    }

    /// Returns `true` if the call is a waiting acquire.
    #[must_use]
    pub fn waits(&self) -> bool {
        matches!(self, Self::Acquire { .. })
    }

    /// Returns the name of the call in the file format, such as `try_acquire`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::TryAcquire(_) => "try_acquire",
            Self::Acquire { .. } => "acquire",
            Self::Extend { .. } => "extend",
            Self::Downgrade { .. } => "downgrade",
            Self::Release { .. } => "release",
            Self::Inspect { .. } => "inspect",
            Self::Revoke { .. } => "revoke",
            Self::RevokeLease { .. } => "revoke_lease",
        }
    }
}
