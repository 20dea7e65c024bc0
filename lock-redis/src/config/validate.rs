//! Validates the settings before anything is sent.
//!
//! An error names the setting, its value and its *bound*: the requirement that the value must meet.

use std::time::Duration;

use leasehold::{Error, Result, Ttl};

use super::{RedisConfig, client_name};
use crate::key::Keyspace;

/// The most connections for locks to one server.
const MAX_LANES: usize = 16;

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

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

    /// Adds the name of the setting's environment variable, if the settings were read from there.
    fn with_variable(&self, error: Error) -> Error {
        match &self.env_prefix {
            Some(prefix) => error.with_variable_under(prefix),
            None => error,
        }
    }

    /// Rejects a prefix in braces, such as `{lh}`, which puts all keys into one Cluster slot.
    fn reject_hash_tag(&self, bound: &'static str) -> Result<()> {
        if self.keyspace()?.is_single_slot() {
            return Err(Error::invalid("prefix", format_args!("{:?}", self.prefix), bound));
        }
        Ok(())
    }

    /// Some settings are checked by building what they describe, and discarding the result.
    fn check(&self) -> Result<()> {
        Keyspace::new(&self.prefix)?;
        if self.uses_plain_keys() {
            self.reject_hash_tag(
                "without braces for `PlainRedis`, whose lock keys have no prefix",
            )?;
        }
        if self.lanes == 0 || self.lanes > MAX_LANES {
            let bound = format!("1 to {MAX_LANES}");
            return Err(Error::invalid("lanes", self.lanes, bound));
        }

        self.check_durations()?;
        if let Some(name) = &self.client_name {
            client_name::check(name)?;
        }
        self.sentinel_credentials()?;
        self.check_url_and_certificates()
    }

    fn check_durations(&self) -> Result<()> {
        within("response_timeout", self.response_timeout.get(), MILLISECOND, MINUTE)?;
        within("connection_timeout", self.connection_timeout.get(), MILLISECOND, MINUTE)?;
        within("user_timeout", self.user_timeout.get(), SECOND, MINUTE * 10)?;
        let tombstone_ttl = self.effective_tombstone_ttl();
        within("tombstone_ttl", tombstone_ttl, self.min_tombstone_ttl(), HOUR * 24)?;
        within("ticket_ttl", self.ticket_ttl, MILLISECOND * 100, MINUTE)?;
        within("max_ttl", self.max_ttl_or_default(), Ttl::MIN.get(), Ttl::MAX.get())?;
        within("quarantine_margin", self.quarantine_margin, Duration::ZERO, HOUR)
    }

    fn check_url_and_certificates(&self) -> Result<()> {
        #[cfg_attr(not(feature = "__tls"), expect(unused_variables, reason = "only TLS needs it"))]
        let endpoints = self.server.endpoints()?;
        #[cfg(feature = "__tls")]
        if endpoints.is_tls() {
            self.certificates.check()?;
        } else {
            self.certificates.ensure_unset()?;
        }
        Ok(())
    }
}

fn within(field: &'static str, value: Duration, min: Duration, max: Duration) -> Result<()> {
    if value >= min && value <= max {
        return Ok(());
    }
    let bound = format!("{min:?} to {max:?}");
    Err(Error::invalid(field, format_args!("{value:?}"), bound))
}
