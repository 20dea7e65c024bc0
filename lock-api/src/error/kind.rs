//! The kinds of failures.

/// The category of an [`Error`](crate::Error), which determines how to handle it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The key stayed contended until the wait timed out, or was contended in a fail-fast request.
    ///
    /// Give up or retry later. [`Error::held`](crate::Error::held) identifies the holder. The
    /// [`name`](Self::name) of this kind is `timeout`.
    Contended,
    /// The lease ended before the work finished.
    ///
    /// Stop the work, and check how much of it was done before you retry. Only fencing protects the
    /// resource from requests that were already sent.
    LeaseLost,
    /// The server is unreachable, overloaded, or in quarantine after a restart or failover.
    ///
    /// Retry with backoff, or after [`Error::retry_after`](crate::Error::retry_after) if it is
    /// known. Never continue without the lock, because every other process would do the same.
    Unavailable,
    /// Authentication failed, or the server denied permission for a command.
    ///
    /// Fix the URL, the credentials or the permissions.
    Denied,
    /// Another application stores data under the key's name.
    ///
    /// That data is left untouched. Choose a different prefix.
    Foreign,
    /// The lease ID was already used for a different request, or for a lease that has ended.
    ///
    /// This happens when a lease is revoked before its caller receives it, or when code that calls
    /// a backend directly reuses an ID. Retry with a new ID, which a [`Locker`](crate::Locker)
    /// generates for every request.
    IdReused,
    /// Two clients use different limits for the same semaphore.
    ///
    /// Configure the same limit everywhere. Fixed and [`resizable`](crate::Semaphore::resizable)
    /// semaphores can't share a key, even if their limits are equal.
    LimitMismatch,
    /// The server granted a token lower than one already seen for this key.
    ///
    /// The locker rejects and releases that lease. The server has lost data, so investigate why.
    FenceRegressed,
    /// An argument or setting is out of bounds.
    ///
    /// Fix the value that the error names.
    Invalid,
    /// The backend or this build does not support the operation. See
    /// [`Capabilities`](crate::Capabilities).
    Unsupported,
    /// The locker was shut down, or was inherited from the parent process across a `fork`.
    Closed,
    /// The server sent an unexpected response, or Leasehold has a bug. Please report it.
    ///
    /// [`Job::once`](crate::Job::once) also uses this kind for a panic that it
    /// [caught](crate::Job::catch_panics) in your work.
    Internal,
}

impl ErrorKind {
    /// Returns a short name that is suitable as a metric label.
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

    /// Returns `true` if this is [`Contended`](Self::Contended).
    #[must_use]
    pub const fn is_contended(self) -> bool {
        matches!(self, Self::Contended)
    }

    /// Returns `true` if retrying the same call may succeed: for [`Contended`](Self::Contended) and
    /// [`Unavailable`](Self::Unavailable).
    #[must_use]
    pub const fn is_retryable(self) -> bool {
        matches!(self, Self::Contended | Self::Unavailable)
    }
}
