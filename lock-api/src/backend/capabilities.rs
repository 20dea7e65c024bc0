//! What a backend can do.

use std::{collections::BTreeSet, fmt, time::Duration};

use crate::Ttl;

/// Something that not every backend can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Capability {
    /// Waiters have a queue, first come first served (guarantee G6), and a freed key goes to the
    /// next of them.
    Queue,
    /// Shared leases with permits and limits: semaphores and readers.
    Shared,
    /// Several keys in one request, all or nothing.
    SeveralKeys,
    /// A lease can stay taken for a minimum hold.
    MinHold,
    /// The former name of [`Admin`](Self::Admin).
    #[cfg_attr(not(semver), doc(hidden))]
    #[deprecated(note = "it covers listing, too: use `Admin`")]
    Revoke,
    /// [`BatchBackend`](crate::backend::BatchBackend).
    Batch,
    /// [`DowngradeBackend`](crate::backend::DowngradeBackend).
    Downgrade,
}

impl Capability {
    /// Administration: [`AdminBackend`](crate::backend::AdminBackend), with `revoke` and `list`.
    // The variant is the old name, because only a variant can be imported by `use`.
    #[doc(alias = "Revoke")]
    #[expect(non_upper_case_globals, reason = "named like the variants beside it")]
    #[expect(deprecated, reason = "the old name is the variant")]
    pub const Admin: Self = Self::Revoke;

    /// Every capability. A backend must not declare this whole list, but name its own capabilities:
    /// later versions add more.
    pub const ALL: &'static [Self] = &[
        Self::Queue,
        Self::Shared,
        Self::SeveralKeys,
        Self::MinHold,
        Self::Admin,
        Self::Batch,
        Self::Downgrade,
    ];

    /// The name of the capability in the conformance suite.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Shared => "shared",
            Self::SeveralKeys => "several_keys",
            Self::MinHold => "min_hold",
            Self::Admin => "revoke",
            Self::Batch => "batch",
            Self::Downgrade => "downgrade",
        }
    }
}

impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What a backend can do, and how precise its expiry is.
///
/// ```
/// use std::time::Duration;
/// use leasehold::{Capabilities, Capability};
///
/// let sharp = Capabilities::new(Duration::from_millis(1)).with(Capability::Shared);
/// assert!(sharp.has(Capability::Shared) && !sharp.has(Capability::Queue));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capabilities {
    expiry_resolution: Duration,
    has: BTreeSet<Capability>,
    longest_ttl: Option<Ttl>,
    detects_silence: bool,
    may_reorder: bool,
}

impl Capabilities {
    /// For a backend that has only exclusive leases on single keys. A lease is certainly over
    /// `expiry_resolution` after it ran out.
    #[must_use]
    pub const fn new(expiry_resolution: Duration) -> Self {
        Self {
            expiry_resolution,
            has: BTreeSet::new(),
            longest_ttl: None,
            detects_silence: false,
            may_reorder: false,
        }
    }

    /// The same capabilities, and this one.
    #[must_use]
    pub fn with(mut self, capability: Capability) -> Self {
        self.has.insert(capability);
        self
    }

    /// The same capabilities, and all of these.
    #[must_use]
    pub fn with_all(mut self, capabilities: impl IntoIterator<Item = Capability>) -> Self {
        self.has.extend(capabilities);
        self
    }

    /// The same capabilities without this one, for a wrapper that takes it away.
    #[must_use]
    pub fn without(mut self, capability: Capability) -> Self {
        self.has.remove(&capability);
        self
    }

    /// The same capabilities, for a backend that refuses longer leases than this.
    #[must_use]
    pub const fn with_longest_ttl(mut self, ttl: Ttl) -> Self {
        self.longest_ttl = Some(ttl);
        self
    }

    /// The same capabilities, for a backend that notices by itself when its server falls silent,
    /// so that none of its calls hangs.
    ///
    /// A [`Locker`](crate::Locker) then does not give up and repeat the calls that no caller waits
    /// for, such as renewals. So a slow server costs no lease, and gets no more work. And if a
    /// request finds the lease of a dropped guard in its way, the locker waits for the answer to
    /// that release and asks again. So the backend need not keep calls in order when it reconnects.
    #[must_use]
    pub const fn with_silence_detection(mut self) -> Self {
        self.detects_silence = true;
        self.reordering(true)
    }

    /// The same capabilities, for a backend that may, or may not, send a call ahead of an earlier
    /// one.
    pub(crate) const fn reordering(mut self, may_reorder: bool) -> Self {
        self.may_reorder = may_reorder;
        self
    }

    pub(crate) const fn may_reorder(&self) -> bool {
        self.may_reorder
    }

    /// Whether the backend [notices a silent server](Self::with_silence_detection) by itself.
    #[must_use]
    pub const fn detects_silence(&self) -> bool {
        self.detects_silence
    }

    /// Whether the backend has this capability.
    #[must_use]
    pub fn has(&self, capability: Capability) -> bool {
        self.has.contains(&capability)
    }

    /// How long a lease may still be treated as live after it ran out.
    #[must_use]
    pub const fn expiry_resolution(&self) -> Duration {
        self.expiry_resolution
    }

    /// The longest lease that the backend grants, if it has a limit of its own.
    #[must_use]
    pub const fn longest_ttl(&self) -> Option<Ttl> {
        self.longest_ttl
    }
}
