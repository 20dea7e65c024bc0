//! Backend health checks.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::{Holder, LockBackend, LockKey, Result};

/// A future that waits for a backend's [first connection attempt](LockBackend::first_connection).
pub type Connecting<'a> = BoxFuture<'a, ()>;

/// The result of a successful [health check](crate::Locker::health).
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct HealthReport {
    /// The round-trip time of the check.
    #[cfg_attr(feature = "serde", serde(with = "crate::time::as_text"))]
    pub round_trip: Duration,
    /// An upper bound on how much longer the server will withhold new locks after a restart or
    /// failover. This is usually zero. Some locks may be [granted](Self::granted_ttl) already.
    #[cfg_attr(feature = "serde", serde(with = "crate::time::as_text"))]
    pub quarantine: Duration,
    /// A few of the processes for which the quarantine waits, because they may hold lost leases. A
    /// process avoids that wait if it releases its locks and exits normally.
    pub awaited: Vec<Holder>,
    /// The longest TTL that the server grants despite the quarantine. This is zero, except on
    /// PostgreSQL after its `failover_wait`.
    #[cfg_attr(
        feature = "serde",
        serde(with = "crate::time::as_text", skip_serializing_if = "Duration::is_zero")
    )]
    pub granted_ttl: Duration,
    /// The cause of the quarantine and its remedy, if the backend knows them.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub explanation: Option<String>,
}

impl HealthReport {
    /// Creates a report that names no awaited process.
    #[must_use]
    pub const fn new(round_trip: Duration, quarantine: Duration) -> Self {
        Self {
            round_trip,
            quarantine,
            awaited: Vec::new(),
            granted_ttl: Duration::ZERO,
            explanation: None,
        }
    }

    /// Runs the default health check behind [`LockBackend::check_health`].
    ///
    /// A wrapper delegates to its [inner backend](LockBackend::inner_backend). Any other backend is
    /// healthy if it can read the key `leasehold:health`.
    ///
    /// # Errors
    ///
    /// Returns an error if the backend fails.
    ///
    /// # Cancellation safety
    ///
    /// This method is cancel safe, because it only reads.
    pub async fn of(backend: &(impl LockBackend + ?Sized)) -> Result<Self> {
        if let Some(inner) = backend.inner_backend() {
            return inner.check_health().await;
        }

        let sent = backend.runtime().now();
        let quarantine = match backend.summary(&LockKey::new("leasehold:health")?).await {
            Ok(summary) => summary.quarantine,
            Err(error) => error.quarantine().ok_or(error)?,
        };
        Ok(Self::new(backend.runtime().now().since(sent), quarantine))
    }
}
