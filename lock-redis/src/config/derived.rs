//! The values that the backend derives from its settings, and a warning if it overrules one.
//!
//! Several concern the *quarantine*, the pause of new locks after a server may have lost leases.
//! Its *margin* allows for an old primary that keeps granting locks after a failover. Normally it
//! ends once the holders have reclaimed their leases. A *full* quarantine outlasts every lease.

use std::time::Duration;

use leasehold::{Result, observe};

use super::{RedisConfig, ScriptPath, Stores, client_name};
use crate::{key::Keyspace, scripts::Settings};

/// After a planned `SENTINEL FAILOVER`, the old primary accepts writes for about 10 s.
const MIN_SENTINEL_MARGIN: Duration = Duration::from_secs(12);

/// The `max_ttl` of a full quarantine, unless it is set.
const DEFAULT_MAX_TTL: Duration = Duration::from_secs(60);

/// The shortest Redis TTL of a record in use.
const MIN_RECORD_TTL: Duration = Duration::from_hours(24);

impl RedisConfig {
    /// The name of this backend's connections.
    pub(crate) fn name(&self) -> String {
        self.client_name.clone().unwrap_or_else(client_name::of_program)
    }

    /// How long the server keeps a *tombstone* of each released lease id, to reject an acquire that
    /// arrives late.
    pub(crate) fn effective_tombstone_ttl(&self) -> Duration {
        self.tombstone_ttl.unwrap_or_else(|| self.min_tombstone_ttl())
    }

    /// How long a request can be in transit before a timeout ends it, plus some slack.
    pub(super) fn min_tombstone_ttl(&self) -> Duration {
        let timeouts = self.response_timeout.get().saturating_add(self.user_timeout.get());
        timeouts.saturating_add(Duration::from_secs(5))
    }

    /// The longest TTL that a lease can have, if there is a limit. The limit serves the quarantine,
    /// and only a full quarantine has one by default.
    pub(crate) fn longest_ttl(&self) -> Option<Duration> {
        let is_limited =
            self.quarantine_enabled && (self.max_ttl.is_some() || self.full_quarantine);
        is_limited.then(|| self.max_ttl_or_default())
    }

    pub(super) fn max_ttl_or_default(&self) -> Duration {
        self.max_ttl.unwrap_or(DEFAULT_MAX_TTL)
    }

    /// The `quarantine_margin` that is in effect.
    pub(crate) fn margin(&self) -> Duration {
        let is_too_short = self.quarantine_margin < MIN_SENTINEL_MARGIN && self.uses_sentinels();
        if is_too_short { MIN_SENTINEL_MARGIN } else { self.quarantine_margin }
    }

    fn uses_sentinels(&self) -> bool {
        self.server.endpoints().is_ok_and(|endpoints| endpoints.primary.is_some())
    }

    /// Logs a warning if the `quarantine_margin` in effect is not the configured one.
    pub(crate) fn warn_of_raised_margin(&self) {
        let configured = self.quarantine_margin;
        if self.quarantine_enabled && self.margin() != configured {
            observe::warn!(
                ?configured,
                "`quarantine_margin` is raised to {MIN_SENTINEL_MARGIN:?}: with Sentinel, a replaced \
                 primary can keep serving for about that long"
            );
        }
    }

    /// How long it takes until every lease from before a restart has ended, whether or not
    /// `full_quarantine` is set. `None` if the quarantine is turned off.
    pub(crate) fn full_quarantine_length(&self) -> Option<Duration> {
        let ttl = self.max_ttl_or_default();
        let clock_drift = ttl / 50;
        let quarantine = ttl.saturating_add(clock_drift).saturating_add(self.margin());
        self.quarantine_enabled.then_some(quarantine)
    }

    /// The Redis TTL of a lock's record while it is in use. It outlasts the longest lease and its
    /// quarantine.
    fn record_ttl(&self) -> Duration {
        let longest = self
            .full_quarantine_length()
            .map_or(Duration::ZERO, |quarantine| self.max_ttl_or_default() + quarantine);
        MIN_RECORD_TTL.max(longest)
    }

    pub(super) const fn uses_plain_keys(&self) -> bool {
        matches!(self.stores, Stores::PlainKeys)
    }

    /// The Redis keys that this backend uses.
    pub(crate) fn keyspace(&self) -> Result<Keyspace> {
        let keyspace = Keyspace::new(&self.prefix)?;
        Ok(if self.uses_plain_keys() { keyspace.for_plain_keys() } else { keyspace })
    }

    /// How to send operations to a server. Locks on plain keys have only general scripts. In a
    /// Cluster a script may use only one lock key, so operations can't be batched.
    pub(crate) const fn script_path(&self, in_cluster: bool) -> ScriptPath {
        match self.script_path {
            _ if self.uses_plain_keys() => ScriptPath::General,
            ScriptPath::Batched if in_cluster => ScriptPath::Unbatched,
            script_path => script_path,
        }
    }

    /// The settings that are compiled into the text of the Lua scripts.
    pub(crate) fn script_settings(&self, in_cluster: bool) -> Settings {
        Settings {
            record_ttl: self.record_ttl(),
            tombstone_ttl: self.effective_tombstone_ttl(),
            prefix: self.prefix.clone(),
            plain: self.uses_plain_keys(),
            cluster: in_cluster,
            has_quarantine: self.quarantine_enabled,
            clock: self.script_clock.clone(),
        }
    }
}
