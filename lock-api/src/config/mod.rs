//! The defaults of a locker: one set of values, checked in one place, filled by code, by `serde` or
//! from environment variables.

mod builder;
mod environment;
mod validate;

use std::time::Duration;

pub use builder::ConfigBuilder;

use crate::{Backoff, Capabilities, DriftAllowance, Holder, Result, Ttl};

/// The defaults and bounds of a [`Locker`](crate::Locker). It is always valid:
/// [`ConfigBuilder::build`] checks the values, also those that come from `serde` (feature `serde`,
/// for a field of your own settings) or from [`ConfigBuilder::env`].
///
/// | Setting | Default | Meaning |
/// |---|---|---|
/// | `ttl` | 30 s | how long a lease lasts unless the call says otherwise |
/// | `max_ttl` | 30 days | the longest ttl a call may ask for |
/// | `wait` | 10 s | how long `acquire` waits unless the call says otherwise |
/// | `op_timeout` | 1 s | how long a caller waits for one operation of the backend |
/// | `drift` | 1 % + 2 ms | what is subtracted from a ttl, because clocks run at different rates |
/// | `keep_alive` | off | whether leases are renewed until their guard is gone |
/// | `renew_interval` | a third of the ttl | how long after a grant or renewal the next renewal is sent |
/// | `renew_timeout` | none on Redis and PostgreSQL; else a sixth of the ttl, at most `op_timeout` | how long one renewal may take |
/// | `expiring_before` | a quarter of the ttl | how long before its end a lease counts as expiring |
/// | `max_lifetime` | none | after this long a lease is not renewed any more |
/// | `backoff` | none | poll with this policy instead of waiting in the backend's queue |
/// | `label` | none | what this process calls itself, for people to read; host and process are always named |
///
/// ```
/// use std::time::Duration;
/// use leasehold::Config;
///
/// let config = Config::builder().ttl(Duration::from_secs(5)).keep_alive(true).build()?;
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
    /// The least time that a single try has for its answer. Only the `leasehold` command sets it.
    pub(crate) min_try_timeout: Duration,
    drift: DriftAllowance,
    keep_alive: bool,
    renew_interval: Option<Duration>,
    renew_timeout: Option<Duration>,
    expiring_before: Option<Duration>,
    max_lifetime: Option<Duration>,
    backoff: Option<Backoff>,
    holder: Holder,
}

impl Config {
    /// Starts from the defaults.
    pub fn builder() -> ConfigBuilder {
        ConfigBuilder::default()
    }

    /// How long a lease lasts unless the call says otherwise.
    #[must_use]
    pub const fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// The longest ttl a call may ask for.
    #[must_use]
    pub const fn max_ttl(&self) -> Ttl {
        self.max_ttl
    }

    /// How long `acquire` waits unless the call says otherwise.
    #[must_use]
    pub const fn wait(&self) -> Duration {
        self.wait
    }

    /// How long a caller waits for one operation of the backend.
    #[must_use]
    pub const fn op_timeout(&self) -> Duration {
        self.op_timeout
    }

    /// What is subtracted from a ttl to get the time for which the holder can rely on the lease.
    #[must_use]
    pub const fn drift(&self) -> DriftAllowance {
        self.drift
    }

    /// Whether leases are renewed until their guard is gone, unless the call says otherwise.
    #[must_use]
    pub const fn keep_alive(&self) -> bool {
        self.keep_alive
    }

    /// How long after a grant or renewal of a lease of `ttl` the next renewal is sent.
    #[must_use]
    pub fn renew_interval(&self, ttl: Ttl) -> Duration {
        let half = self.drift.rest_of(ttl) / 2;
        let set = self.renew_interval.filter(|interval| *interval < half);
        set.unwrap_or_else(|| half.min(ttl.get() / 3))
    }

    /// How long one renewal of a lease of `ttl` may take. Unless it was set, this does not apply to
    /// a backend that [detects silence](Capabilities::with_silence_detection).
    #[must_use]
    pub fn renew_timeout(&self, ttl: Ttl) -> Duration {
        let sixth = ttl.get() / 6;
        self.renew_timeout.map_or(sixth, |timeout| timeout.min(sixth)).min(self.op_timeout)
    }

    /// How long before its end a lease of `ttl` counts as expiring: what was set, if that is short
    /// enough for this ttl.
    #[must_use]
    pub fn expiring_before(&self, ttl: Ttl) -> Duration {
        let valid = self.drift.rest_of(ttl);
        let set = self.expiring_before.filter(|before| *before < valid);
        set.unwrap_or_else(|| (valid / 2).min(Duration::from_nanos(ttl.as_micros() * 250)))
    }

    /// After this long a lease is not renewed any more.
    #[must_use]
    pub const fn max_lifetime(&self) -> Option<Duration> {
        self.max_lifetime
    }

    /// The polling policy that replaces the backend's queue, if one does.
    #[must_use]
    pub const fn backoff(&self) -> Option<&Backoff> {
        self.backoff.as_ref()
    }

    /// How this process describes itself as a holder, for people to read.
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
    pub(crate) fn compare_with(&self, backend: &Capabilities) {
        if let Some(longest) = backend.longest_ttl().filter(|longest| self.ttl > *longest) {
            tracing::warn!(
                ttl = %self.ttl,
                %longest,
                "the backend refuses leases of the default ttl: raise the `max_ttl` of its settings too, alike in every process"
            );
        }
    }

    /// How long one operation on a lease of `ttl` may take: a longer one would outlive the lease.
    pub(crate) fn op_timeout_for(&self, ttl: Ttl) -> Duration {
        self.op_timeout.min(self.drift.rest_of(ttl))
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
            keep_alive: false,
            renew_interval: None,
            renew_timeout: None,
            expiring_before: None,
            max_lifetime: None,
            backoff: None,
            holder: Holder::this_process(),
        }
    }
}
