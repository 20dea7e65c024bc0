//! What a leader holds, and what others see of it.

use std::{fmt, ops::Deref, time::Duration};

use crate::{FencingToken, Guard, Holder, Lease, LeaseInfo, LockBackend, LockKey, Release, Result};

/// Leads until it is dropped, resigned or lost. Dropping it resigns in the background.
/// Unlike [`Election::run`](super::Election::run), it does not stop your work at a loss.
///
/// It derefs to the [`Lease`]: stop when its [`lost`](Lease::lost) is ready. No other candidate can
/// lead before that, except after a revocation: then two leaders can overlap, and the resource must
/// compare their terms.
#[must_use = "dropping a leadership resigns it"]
pub struct Leadership<B: LockBackend + ?Sized = dyn LockBackend>(
    Guard<B>,
    #[expect(dead_code, reason = "it logs when it is dropped")] Term,
);

impl<B: LockBackend + ?Sized> Leadership<B> {
    pub(super) fn new(guard: Guard<B>) -> Self {
        let term = Term::begin(&guard.erased());
        Self(guard, term)
    }

    /// The term: a number greater than that of every leader before. Send it along, so that
    /// resources can refuse earlier leaders.
    #[must_use]
    pub fn term(&self) -> FencingToken {
        self.0.token()
    }

    /// Whether it certainly still leads, by the clock at this call; see [`Lease::is_valid`].
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.0.is_valid()
    }

    /// The view to hand to the code that works while this candidate leads.
    #[must_use]
    pub const fn lease(&self) -> &Lease<B> {
        self.0.lease()
    }

    /// Ends the leader's work and makes room for the next, as [`Guard::finish`].
    ///
    /// # Errors
    /// [`LeaseLost`](crate::ErrorKind::LeaseLost) if the leadership was over before this call, so
    /// that somebody else may have led at the same time.
    ///
    /// # Cancellation safety
    /// The release goes on in the background.
    pub async fn finish(self) -> Result<()> {
        self.0.finish().await
    }

    /// [`resign`](Self::resign) under the name that every guard has for it.
    ///
    /// # Errors
    /// As [`Guard::release`].
    ///
    /// # Cancellation safety
    /// The release goes on in the background.
    #[cfg_attr(not(semver), doc(hidden))]
    pub async fn release(self) -> Result<Release> {
        self.resign().await
    }

    /// Makes room for the next leader. Unlike [`finish`](Self::finish), it does not fail if the
    /// leadership was lost before, but returns the server's answer, such as [`Release::NotHeld`].
    ///
    /// # Errors
    /// As [`Guard::release`].
    ///
    /// # Cancellation safety
    /// The release goes on in the background.
    #[doc(alias = "release")]
    pub async fn resign(self) -> Result<Release> {
        self.0.release().await
    }
}

impl<B: LockBackend + ?Sized> Deref for Leadership<B> {
    type Target = Lease<B>;

    fn deref(&self) -> &Lease<B> {
        self.lease()
    }
}

impl<B: LockBackend + ?Sized> fmt::Debug for Leadership<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Leadership").field(self.lease()).finish()
    }
}

/// Logs when this candidate begins to lead, and when it stops.
pub(super) struct Term {
    key: LockKey,
    term: u64,
}

impl Term {
    pub(super) fn begin(lease: &Lease) -> Self {
        let key = lease.key().clone();
        let term = lease.token().get();
        tracing::info!(%key, term, "leading");
        Self { key, term }
    }
}

impl Drop for Term {
    fn drop(&mut self) {
        tracing::info!(key = %self.key, term = self.term, "no longer the leader");
    }
}

/// Who leads, as anyone may see it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Leader {
    /// The leader, as it describes itself.
    pub holder: Holder,
    /// Its term.
    pub term: FencingToken,
    /// How long it has led.
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    pub since: Duration,
    /// How long its lease lasts from this reading without a renewal.
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    pub remaining: Duration,
}

impl Leader {
    pub(super) fn of(lease: LeaseInfo) -> Option<Self> {
        (!lease.released).then_some(Self {
            holder: lease.holder,
            term: lease.token,
            since: lease.age,
            remaining: lease.remaining,
        })
    }
}
