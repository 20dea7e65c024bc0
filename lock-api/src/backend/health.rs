//! Whether a backend can grant locks now.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::{LockBackend, LockKey, Result};

/// A wait for the end of a backend's [first attempt to connect](LockBackend::first_connection).
pub type Connecting<'a> = BoxFuture<'a, ()>;

/// What a successful [health check](crate::Locker::health) found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthReport {
    /// How long the answer took.
    pub round_trip: Duration,
    /// For how much longer, at the most, the server grants no new locks after a restart or a
    /// failover. Usually zero.
    pub quarantine: Duration,
}

impl HealthReport {
    /// A report with these values.
    #[must_use]
    pub const fn new(round_trip: Duration, quarantine: Duration) -> Self {
        Self { round_trip, quarantine }
    }

    /// Checks a backend that has no check of its own. This is the default of
    /// [`LockBackend::check_health`]: a wrapper is as healthy as its
    /// [inner backend](LockBackend::inner_backend), and any other backend if it can read the key
    /// `leasehold:health`.
    ///
    /// # Errors
    /// The backend failed.
    ///
    /// # Cancellation safety
    /// Changes nothing.
    pub async fn of(backend: &(impl LockBackend + ?Sized)) -> Result<Self> {
        if let Some(inner) = backend.inner_backend() {
            return inner.check_health().await;
        }

        let sent = backend.runtime().now();
        backend.summary(&LockKey::new("leasehold:health")?).await?;
        Ok(Self::new(backend.runtime().now().since(sent), Duration::ZERO))
    }
}
