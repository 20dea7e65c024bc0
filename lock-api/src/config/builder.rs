//! Fills a [`Config`]; nothing is checked before `build`.

use std::time::Duration;

use super::{Config, validate};
use crate::{Backoff, DriftAllowance, Error, Holder, Result};

/// Fills a [`Config`]; what is not set keeps its default. Nothing is checked before
/// [`build`](Self::build).
///
/// With the feature `serde` it can be read from any format and written to it, durations as text:
/// `ttl = "30s"`, `wait = "1m 30s"`, `keep_alive = true`. Unknown names are refused.
#[derive(Clone, Debug, Default, PartialEq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(default, deny_unknown_fields)
)]
#[must_use]
pub struct ConfigBuilder {
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub(super) ttl: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub(super) max_ttl: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub(super) wait: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub(super) op_timeout: Option<Duration>,
    pub(super) drift_rate_ppm: Option<u32>,
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub(super) drift_fixed: Option<Duration>,
    pub(super) keep_alive: Option<bool>,
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub(super) renew_interval: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub(super) renew_timeout: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub(super) expiring_before: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    pub(super) max_lifetime: Option<Duration>,
    pub(super) label: Option<String>,
    pub(super) backoff: Option<Backoff>,
    /// The prefix of the environment variables that were read.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(super) environment: Origin,
}

#[cfg(feature = "serde")]
mod duration {
    pub(super) use humantime_serde::serialize;

    pub(super) use crate::setting::deserialize_duration as deserialize;
}

/// The prefix of the variables that were read, for errors. Builders with the same settings are
/// equal, wherever the settings came from.
#[derive(Clone, Debug, Default)]
pub(super) struct Origin(pub(super) Option<String>);

impl PartialEq for Origin {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl ConfigBuilder {
    /// How long a lease lasts unless the call says otherwise. At least `op_timeout` + drift, at
    /// most `max_ttl`.
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// The longest ttl a call may ask for; at most [`Ttl::MAX`](crate::Ttl::MAX), which is the
    /// default. It limits for how long a crashed holder keeps its key.
    pub const fn max_ttl(mut self, max_ttl: Duration) -> Self {
        self.max_ttl = Some(max_ttl);
        self
    }

    /// How long `acquire` waits unless the call says otherwise; zero is fail-fast.
    pub const fn wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }

    /// How long a caller waits for one operation of the backend; from 1 ms to 1 minute. The backend
    /// may have its own, shorter limit (`response_timeout` in leasehold-redis).
    pub const fn op_timeout(mut self, op_timeout: Duration) -> Self {
        self.op_timeout = Some(op_timeout);
        self
    }

    /// What is subtracted from a ttl to get the time for which the holder can rely on the lease:
    /// millionths of the ttl, and a fixed part.
    pub const fn drift(mut self, rate_ppm: u32, fixed: Duration) -> Self {
        self.drift_rate_ppm = Some(rate_ppm);
        self.drift_fixed = Some(fixed);
        self
    }

    /// Whether leases are renewed until their guard is gone.
    pub const fn keep_alive(mut self, keep_alive: bool) -> Self {
        self.keep_alive = Some(keep_alive);
        self
    }

    /// How long after a grant or renewal the next renewal is sent: at least 1 ms, and below half of
    /// the ttl without drift. If a call's ttl is too short for this, the interval is a third of
    /// that ttl.
    pub const fn renew_interval(mut self, interval: Duration) -> Self {
        self.renew_interval = Some(interval);
        self
    }

    /// How long one renewal may take; at least 1 ms. Never longer than `op_timeout` and a sixth of
    /// the ttl, so that there is time to repeat it. Leave it unset on Redis and PostgreSQL: a
    /// renewal there waits for a slow server, and is repeated if the server is silent.
    pub const fn renew_timeout(mut self, timeout: Duration) -> Self {
        self.renew_timeout = Some(timeout);
        self
    }

    /// How long before its end a lease counts as expiring: at least 1 ms, and below the ttl without
    /// drift. If a call's ttl is too short for this, a quarter of that ttl is used.
    pub const fn expiring_before(mut self, before: Duration) -> Self {
        self.expiring_before = Some(before);
        self
    }

    /// After this long a lease is not renewed any more; at least the ttl. That is no time limit
    /// for the work: the lease then lasts for up to one more ttl.
    pub const fn max_lifetime(mut self, lifetime: Duration) -> Self {
        self.max_lifetime = Some(lifetime);
        self
    }

    /// What this process calls itself in every lease it holds; see [`Holder`].
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = Some(label.into());
        self
    }

    /// Polls with this policy instead of waiting in the backend's queue.
    pub const fn backoff(mut self, policy: Backoff) -> Self {
        self.backoff = Some(policy);
        self
    }

    /// Checks everything.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for the first setting out of its bound,
    /// naming it, its value and the bound, and the environment variable if [`env`](Self::env) read
    /// one for it.
    pub fn build(mut self) -> Result<Config> {
        let environment = self.environment.0.take();
        self.checked().map_err(|error| match environment {
            Some(prefix) => error.with_variable_under(&prefix),
            None => error,
        })
    }

    fn checked(self) -> Result<Config> {
        let default = Config::default();
        let drift = match (self.drift_rate_ppm, self.drift_fixed) {
            (None, None) => default.drift,
            (rate, fixed) => DriftAllowance::new(
                rate.unwrap_or(DriftAllowance::DEFAULT_RATE_PPM),
                fixed.unwrap_or(DriftAllowance::DEFAULT_FIXED),
            )?,
        };

        let holder = match &self.label {
            Some(label) => Holder::this_process().with_label(label)?,
            None => default.holder,
        };

        let max_ttl = validate::max_ttl(self.max_ttl.unwrap_or(default.max_ttl.get()))?;
        let op_timeout = validate::op_timeout(self.op_timeout.unwrap_or(default.op_timeout))?;
        let ttl = self.ttl.unwrap_or(default.ttl.get().min(max_ttl.get()));
        let ttl = validate::default_ttl(ttl, max_ttl, op_timeout, drift)?;
        validate::renewal(&self, ttl, drift)?;

        Ok(Config {
            ttl,
            max_ttl,
            wait: self.wait.unwrap_or(default.wait),
            op_timeout,
            min_try_timeout: default.min_try_timeout,
            drift,
            keep_alive: self.keep_alive.unwrap_or(default.keep_alive),
            renew_interval: self.renew_interval,
            renew_timeout: self.renew_timeout,
            expiring_before: self.expiring_before,
            max_lifetime: self.max_lifetime,
            backoff: self.backoff,
            holder,
        })
    }
}

/// A builder for the same configuration. Only its host and process can differ: they become those of
/// the process that calls `build`.
impl From<Config> for ConfigBuilder {
    fn from(config: Config) -> Self {
        let Config { ttl, max_ttl, wait, op_timeout, drift, keep_alive, .. } = config;
        Self {
            ttl: Some(ttl.get()),
            max_ttl: Some(max_ttl.get()),
            wait: Some(wait),
            op_timeout: Some(op_timeout),
            drift_rate_ppm: Some(drift.rate_ppm()),
            drift_fixed: Some(drift.fixed()),
            keep_alive: Some(keep_alive),
            renew_interval: config.renew_interval,
            renew_timeout: config.renew_timeout,
            expiring_before: config.expiring_before,
            max_lifetime: config.max_lifetime,
            label: config.holder.label().map(str::to_owned),
            backoff: config.backoff,
            environment: Origin::default(),
        }
    }
}

impl TryFrom<ConfigBuilder> for Config {
    type Error = Error;

    fn try_from(builder: ConfigBuilder) -> Result<Self> {
        builder.build()
    }
}
