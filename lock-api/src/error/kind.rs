//! The kinds of failures.

use std::fmt;

/// The kind of a failure, which says what the caller must do about it.
///
/// The most common one is the constant [`Contended`](Self::Contended): somebody else has the key.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The former name of [`Contended`](Self::Contended), which is the same value.
    #[cfg_attr(not(semver), doc(hidden))]
    #[deprecated(note = "it says that somebody else has the key: use `ErrorKind::Contended`")]
    Timeout,
    /// The lease ended before the work did. Stop now: only the fencing token protects the resource
    /// from what was already sent.
    LeaseLost,
    /// The backend could not be reached or could not serve: back off, then try again.
    Unavailable,
    /// The server refused the credentials or a command: correct the configuration or the
    /// permissions.
    Denied,
    /// Another program's data is stored under the key's name: choose another prefix. That data is
    /// left unchanged.
    Foreign,
    /// The lease id was used before, for another request or for a lease that is over: generate a
    /// new one.
    IdReused,
    /// Two clients use different limits on one key: make them agree.
    LimitMismatch,
    /// The server granted a lower token than before for this key, so it lost data. The lease was
    /// released.
    FenceRegressed,
    /// An argument or a setting is out of bounds: correct the call. Nothing was sent.
    Invalid,
    /// The backend or the build can't do this: see [`Capabilities`](crate::Capabilities).
    Unsupported,
    /// The locker was shut down.
    Closed,
    /// An unexpected reply, or a bug of Leasehold: report it. [`Job::once`](crate::Job::once)
    /// also has this kind for a panic of your work that it [caught](crate::Job::catch_panics).
    Internal,
}

impl ErrorKind {
    /// Someone else had the key for all of the wait, or at the only try of a fail-fast request:
    /// give up, or try later. [`held`](crate::Error::held) says who. It can be matched like a
    /// variant; its [`name`](Self::name) is `timeout`.
    #[expect(non_upper_case_globals, deprecated, reason = "the new name of a released variant")]
    #[doc(alias = "Timeout")]
    pub const Contended: Self = Self::Timeout;

    /// A short name, fit for a metric's label.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Contended => "timeout",
            Self::LeaseLost => "lease_lost",
            Self::Unavailable => "unavailable",
            Self::Denied => "denied",
            Self::Foreign => "foreign",
            Self::IdReused => "id_reused",
            Self::LimitMismatch => "limit_mismatch",
            Self::FenceRegressed => "fence_regressed",
            Self::Invalid => "invalid",
            Self::Unsupported => "unsupported",
            Self::Closed => "closed",
            Self::Internal => "internal",
        }
    }

    /// Whether someone else had the key.
    #[must_use]
    pub const fn is_contended(self) -> bool {
        matches!(self, Self::Contended)
    }

    /// Whether the same call may succeed later, without a change by the caller.
    #[must_use]
    pub const fn is_retryable(self) -> bool {
        matches!(self, Self::Contended | Self::Unavailable)
    }
}

impl fmt::Debug for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self {
            Self::Contended => "Contended",
            Self::LeaseLost => "LeaseLost",
            Self::Unavailable => "Unavailable",
            Self::Denied => "Denied",
            Self::Foreign => "Foreign",
            Self::IdReused => "IdReused",
            Self::LimitMismatch => "LimitMismatch",
            Self::FenceRegressed => "FenceRegressed",
            Self::Invalid => "Invalid",
            Self::Unsupported => "Unsupported",
            Self::Closed => "Closed",
            Self::Internal => "Internal",
        })
    }
}
