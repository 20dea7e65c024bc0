//! Validates the settings, and computes the values derived from them.

use std::time::Duration;

use leasehold::{Error, Result, Ttl, observe};

use super::{MIN_RECORD_TTL, RedisConfig, ScriptPath, Stores, server};
use crate::{key::Keyspace, scripts::Settings};

const MAX_LANES: usize = 16;

/// After a planned `SENTINEL FAILOVER`, the old primary accepts writes for about 10 s.
const MIN_SENTINEL_MARGIN: Duration = Duration::from_secs(12);

impl RedisConfig {
    /// Validates all settings, including the URL, without connecting.
    ///
    /// # Errors
    /// - [`Invalid`](leasehold::ErrorKind::Invalid): a setting is out of bounds. The error names
    ///   the setting, its value and the bound. If [`env`](Self::env) read the setting, it also
    ///   names the environment variable.
    /// - [`Unsupported`](leasehold::ErrorKind::Unsupported): the URL requires TLS, but no TLS
    ///   feature is enabled.
    pub fn validate(&self) -> Result<()> {
        self.check().map_err(|error| self.with_variable(error))
    }

    /// Rejects settings that don't work in a Cluster, where each primary needs its own Redis keys.
    pub(crate) fn validate_for_cluster(&self) -> Result<()> {
        self.reject_hash_tag("without braces in a Cluster, where each key has its own hash tag")
            .map_err(|error| self.with_variable(error))
    }

    fn with_variable(&self, error: Error) -> Error {
        match &self.environment {
            Some(prefix) => error.with_variable_under(prefix),
            None => error,
        }
    }

    fn reject_hash_tag(&self, bound: &'static str) -> Result<()> {
        if self.keyspace()?.is_single_slot() {
            return Err(Error::invalid("prefix", format_args!("{:?}", self.prefix), bound));
        }
        Ok(())
    }

    fn check(&self) -> Result<()> {
        Keyspace::new(&self.prefix)?;
        if self.is_plain() {
            self.reject_hash_tag(
                "without braces for `PlainRedis`, whose lock keys have no prefix",
            )?;
        }
        if self.lanes == 0 || self.lanes > MAX_LANES {
            let bound = format!("1 to {MAX_LANES}");
            return Err(Error::invalid("lanes", self.lanes, bound));
        }

        let milli = Duration::from_millis(1);
        let minute = Duration::from_secs(60);
        within("response_timeout", self.response_timeout.get(), milli, minute)?;
        within("connection_timeout", self.connection_timeout.get(), milli, minute)?;
        let second = Duration::from_secs(1);
        within("user_timeout", self.user_timeout.get(), second, minute * 10)?;
        let day = Duration::from_secs(24 * 60 * 60);
        within("tombstone_ttl", self.max_transit(), self.min_tombstone_ttl(), day)?;
        within("ticket_ttl", self.ticket_ttl, milli * 100, minute)?;
        within("max_ttl", self.covered_ttl(), Ttl::MIN.get(), Ttl::MAX.get())?;
        within("quarantine_margin", self.quarantine_margin, Duration::ZERO, minute * 60)?;

        self.client_name.as_deref().map_or(Ok(()), server::check_name)?;
        self.sentinel_credentials()?;
        let endpoints = self.server.endpoints();
        #[cfg(feature = "__tls")]
        if let Ok(endpoints) = &endpoints {
            self.certificates.check(endpoints.is_tls())?;
        }
        endpoints.map(drop)
    }

    /// The name of this backend's connections.
    pub(crate) fn name(&self) -> String {
        self.client_name.clone().unwrap_or_else(server::program_name)
    }

    /// How long after it was sent an acquire may still reach the server. For this long, the server
    /// remembers the ids that it must reject.
    pub(crate) fn max_transit(&self) -> Duration {
        self.tombstone_ttl.unwrap_or_else(|| self.min_tombstone_ttl())
    }

    fn min_tombstone_ttl(&self) -> Duration {
        let timeouts = self.response_timeout.get().saturating_add(self.user_timeout.get());
        timeouts.saturating_add(Duration::from_secs(5))
    }

    /// The longest TTL that a lease can have, if there is a limit.
    pub(crate) fn longest_ttl(&self) -> Option<Duration> {
        let is_limited = self.quarantined && (self.max_ttl.is_some() || self.full_quarantine);
        is_limited.then(|| self.covered_ttl())
    }

    /// The longest TTL that a full quarantine covers.
    fn covered_ttl(&self) -> Duration {
        self.max_ttl.unwrap_or(Duration::from_secs(60))
    }

    /// The `quarantine_margin` that is in effect.
    pub(crate) fn margin(&self) -> Duration {
        let is_too_short = self.quarantine_margin < MIN_SENTINEL_MARGIN
            && self.server.endpoints().is_ok_and(|endpoints| endpoints.primary.is_some());
        if is_too_short { MIN_SENTINEL_MARGIN } else { self.quarantine_margin }
    }

    /// Logs a warning if the `quarantine_margin` in effect is not the configured one.
    pub(crate) fn warn_of_raised_margin(&self) {
        let configured = self.quarantine_margin;
        if self.quarantined && self.margin() != configured {
            observe::warn!(
                ?configured,
                "`quarantine_margin` is raised to {MIN_SENTINEL_MARGIN:?}: with Sentinel, a replaced \
                 primary can keep serving for about that long"
            );
        }
    }

    /// How long a full quarantine lasts: until every lease from before a restart has ended. `None`
    /// without quarantine.
    pub(crate) fn quarantine(&self) -> Option<Duration> {
        let ttl = self.covered_ttl();
        let quarantine = ttl.saturating_add(ttl / 50).saturating_add(self.margin());
        self.quarantined.then_some(quarantine)
    }

    /// How long a record in use is kept: a day, or the longest lease and its quarantine if that is
    /// longer.
    fn record_ttl(&self) -> Duration {
        let longest =
            self.quarantine().map_or(Duration::ZERO, |quarantine| self.covered_ttl() + quarantine);
        MIN_RECORD_TTL.max(longest)
    }

    const fn is_plain(&self) -> bool {
        matches!(self.stores, Stores::PlainKeys)
    }

    /// The Redis keys that this backend uses.
    pub(crate) fn keyspace(&self) -> Result<Keyspace> {
        let keyspace = Keyspace::new(&self.prefix)?;
        Ok(if self.is_plain() { keyspace.for_plain_keys() } else { keyspace })
    }

    /// How to send operations to a server. Locks on plain keys have only general scripts. In a
    /// Cluster a script may use only one lock key, so operations can't be sent in groups.
    pub(crate) const fn script_path(&self, cluster: bool) -> ScriptPath {
        match self.script_path {
            _ if self.is_plain() => ScriptPath::General,
            ScriptPath::Batched if cluster => ScriptPath::Unbatched,
            script_path => script_path,
        }
    }

    pub(crate) fn script_settings(&self, cluster: bool) -> Settings {
        Settings {
            record_ttl: self.record_ttl(),
            tombstone_ttl: self.max_transit(),
            prefix: self.prefix.clone(),
            plain: self.is_plain(),
            cluster,
            has_quarantine: self.quarantined,
            clock: self.clock.clone(),
        }
    }
}

fn within(field: &'static str, value: Duration, min: Duration, max: Duration) -> Result<()> {
    if value >= min && value <= max {
        return Ok(());
    }
    let bound = format!("{min:?} to {max:?}");
    Err(Error::invalid(field, format_args!("{value:?}"), bound))
}
