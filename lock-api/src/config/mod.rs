//! The locker's configuration. It is validated in one place, whether it comes from code, `serde` or
//! environment variables.

mod builder;
mod environment;
mod validate;
pub(crate) mod variables;

use std::time::Duration;

pub use builder::ConfigBuilder;

use crate::{Backoff, Capabilities, DriftAllowance, Holder, Result, Ttl};

/// The defaults and limits of a [`Locker`](crate::Locker).
///
/// A `Config` is always valid. [`ConfigBuilder::build`] validates all values, including those from
/// [`ConfigBuilder::env`]. With the `serde` feature you can embed it in your own configuration, and
/// it is validated during deserialization.
///
/// | Setting | Default | Meaning |
/// |---|---|---|
/// | `ttl` | 30 s | How long a lease lasts after its last renewal, unless a request overrides it |
/// | `max_ttl` | 30 days | The longest TTL that a request may use |
/// | `wait` | 10 s | How long to wait for a lock, unless a request overrides it |
/// | `op_timeout` | 1 s | How long a caller waits for a single backend operation |
/// | `drift` | 1% + 2 ms | The allowance for clock drift, subtracted from the TTL |
/// | `keep_alive` | on, unless the request sets a TTL | Whether leases are renewed while their guard exists |
/// | `renew_interval` | TTL / 3 | The time from a grant or renewal to the next renewal |
/// | `renew_timeout` | none on Redis and PostgreSQL; otherwise the cap | The timeout for a single renewal, capped at TTL / 6 and `op_timeout` |
/// | `expiring_before` | TTL / 4 | How long before expiry a lease counts as expiring |
/// | `max_lifetime` | none | The age at which renewals stop |
/// | `backoff` | none | A polling policy to use instead of the backend's queue |
/// | `label` | the program's name | A human-readable name, shown with the host and process ID |
///
/// ```
/// use std::time::Duration;
/// use leasehold::Config;
///
/// let config = Config::builder().ttl(Duration::from_secs(5)).build()?;
/// assert_eq!(config.ttl().get(), Duration::from_secs(5));
///
/// let refused = Config::builder().ttl(Duration::from_millis(500)).build().unwrap_err();
/// assert_eq!(
///     refused.to_string(),
///     "invalid ttl: must be at least op_timeout + drift = 1.007s, value=`500ms`"
/// );
/// # Ok::<(), leasehold::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(try_from = "ConfigBuilder", into = "ConfigBuilder")
)]
pub struct Config {
    ttl: Ttl,
    max_ttl: Ttl,
    wait: Duration,
    op_timeout: Duration,
    /// The minimum response timeout of a single attempt. Only the `leasehold` command sets it.
    pub(crate) min_try_timeout: Duration,
    drift: DriftAllowance,
    /// `None`: a lease is renewed unless its request sets a TTL.
    pub(crate) keep_alive: Option<bool>,
    renew_interval: Option<Duration>,
    renew_timeout: Option<Duration>,
    expiring_before: Option<Duration>,
    max_lifetime: Option<Duration>,
    backoff: Option<Backoff>,
    holder: Holder,
}

impl Config {
    /// Creates a builder with the default settings.
    pub fn builder() -> ConfigBuilder {
        ConfigBuilder::default()
    }

    /// Returns the default TTL of a lease.
    #[must_use]
    pub const fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// Returns the longest TTL that a request may use.
    #[must_use]
    pub const fn max_ttl(&self) -> Ttl {
        self.max_ttl
    }

    /// Returns how long a request waits for a lock by default.
    #[must_use]
    pub const fn wait(&self) -> Duration {
        self.wait
    }

    /// Returns how long a caller waits for a single backend operation.
    #[must_use]
    pub const fn op_timeout(&self) -> Duration {
        self.op_timeout
    }

    /// Returns the drift allowance, which is subtracted from the TTL to get a lease's validity.
    #[must_use]
    pub const fn drift(&self) -> DriftAllowance {
        self.drift
    }

    /// Returns `true` if the lease of a request without options is renewed automatically.
    #[must_use]
    pub const fn keep_alive(&self) -> bool {
        !matches!(self.keep_alive, Some(false))
    }

    /// Returns the renewal interval for a lease with the given TTL.
    #[must_use]
    pub fn renew_interval(&self, ttl: Ttl) -> Duration {
        let half = self.drift.validity(ttl) / 2;
        let configured = self.renew_interval.filter(|interval| *interval < half);
        configured.unwrap_or_else(|| half.min(ttl.get() / 3))
    }

    /// Returns the renewal timeout for a lease with the given TTL.
    ///
    /// On a backend that [detects an unresponsive server](Capabilities::with_silence_detection),
    /// the timeout applies only if it was set explicitly.
    #[must_use]
    pub fn renew_timeout(&self, ttl: Ttl) -> Duration {
        let sixth = ttl.get() / 6;
        self.renew_timeout.map_or(sixth, |timeout| timeout.min(sixth)).min(self.op_timeout)
    }

    /// Returns how long before expiry a lease with the given TTL counts as expiring.
    ///
    /// The configured value is used only if it is short enough for this TTL.
    #[must_use]
    pub fn expiring_before(&self, ttl: Ttl) -> Duration {
        let validity = self.drift.validity(ttl);
        let configured = self.expiring_before.filter(|before| *before < validity);
        configured
            .unwrap_or_else(|| (validity / 2).min(Duration::from_nanos(ttl.as_micros() * 250)))
    }

    /// Returns the age at which a lease stops being renewed, if there is a limit.
    #[must_use]
    pub const fn max_lifetime(&self) -> Option<Duration> {
        self.max_lifetime
    }

    /// Returns the polling policy that is used instead of the backend's queue, if any.
    #[must_use]
    pub const fn backoff(&self) -> Option<&Backoff> {
        self.backoff.as_ref()
    }

    /// Returns the human-readable description of this process that its leases carry.
    #[must_use]
    pub const fn holder(&self) -> &Holder {
        &self.holder
    }

    pub(crate) const fn has_renew_timeout(&self) -> bool {
        self.renew_timeout.is_some()
    }

    /// Checks the ttl of one call against the bounds set here.
    pub(crate) fn checked_ttl(&self, ttl: Duration) -> Result<Ttl> {
        validate::call_ttl(ttl, self.max_ttl, self.drift)
    }

    /// Warns, once for each locker, if the backend refuses leases of the default ttl. Otherwise
    /// only the errors of the calls would show it.
    pub(crate) fn warn_if_ttl_too_long(&self, backend: &Capabilities) {
        if let Some(longest) = backend.longest_ttl().filter(|longest| self.ttl > *longest) {
            tracing::warn!(
                ttl = %self.ttl,
                %longest,
                "the backend refuses leases of the default ttl: lower the TTL, or first raise the backend's `max_ttl` in every process"
            );
        }
    }

    /// How long one operation on a lease of `ttl` may take: a longer one would outlive the lease.
    pub(crate) fn op_timeout_for(&self, ttl: Ttl) -> Duration {
        self.op_timeout.min(self.drift.validity(ttl))
    }
}

impl Default for Config {
    fn default() -> Self {
        let ttl = Ttl::saturating(Duration::from_secs(30));
        Self {
            ttl,
            max_ttl: Ttl::MAX,
            wait: Duration::from_secs(10),
            op_timeout: Duration::from_secs(1),
            min_try_timeout: Duration::ZERO,
            drift: DriftAllowance::default(),
            keep_alive: None,
            renew_interval: None,
            renew_timeout: None,
            expiring_before: None,
            max_lifetime: None,
            backoff: None,
            holder: Holder::this_process(),
        }
    }
}
