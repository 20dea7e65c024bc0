//! Reads the configuration from environment variables.

use super::{
    ConfigBuilder,
    builder::Origin,
    variables::{reject_mistyped, setting_names},
};
use crate::{
    Result,
    setting::{self, read},
};

impl ConfigBuilder {
    /// Reads settings from environment variables such as `<prefix>TTL=30s`.
    ///
    /// The supported names are `TTL`, `MAX_TTL`, `WAIT`, `OP_TIMEOUT`, `DRIFT_RATE_PPM`,
    /// `DRIFT_FIXED`, `KEEP_ALIVE`, `RENEW_INTERVAL`, `RENEW_TIMEOUT`, `EXPIRING_BEFORE`,
    /// `MAX_LIFETIME` and `LABEL`. An unset or empty variable leaves its setting unchanged. See
    /// [`setting`] for the value syntax.
    ///
    /// ```
    /// use leasehold::Config;
    ///
    /// let config = Config::builder().env("LEASEHOLD_")?.build()?;
    /// # let _ = config;
    /// # Ok::<(), leasehold::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if a value cannot be parsed. The error names
    /// the setting but omits the value, which could be a misplaced secret.
    ///
    /// A variable is also refused if it is one typing error from a name of six or more characters,
    /// unless it contains a digit or has the same value as that name's variable. Other unknown
    /// variables are ignored.
    pub fn env(self, prefix: &str) -> Result<Self> {
        reject_mistyped(prefix, &setting_names(|lookup| Self::default().variables(lookup)))?;

        let filled = self.variables(setting::environment(prefix));
        let mut filled = filled.map_err(|error| error.with_variable_under(prefix))?;
        filled.environment = Origin(Some(prefix.to_owned()));
        Ok(filled)
    }

    /// Like [`env`](Self::env), but calls `lookup` with each name (`TTL`, `KEEP_ALIVE` and so on).
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if a value cannot be parsed. Unlike `env`,
    /// this does not detect mistyped names.
    pub fn variables(mut self, lookup: impl Fn(&str) -> Option<String>) -> Result<Self> {
        self.ttl = read("ttl", &lookup)?.or(self.ttl);
        self.max_ttl = read("max_ttl", &lookup)?.or(self.max_ttl);
        self.wait = read("wait", &lookup)?.or(self.wait);
        self.op_timeout = read("op_timeout", &lookup)?.or(self.op_timeout);
        self.drift_rate_ppm = read("drift_rate_ppm", &lookup)?.or(self.drift_rate_ppm);
        self.drift_fixed = read("drift_fixed", &lookup)?.or(self.drift_fixed);
        self.keep_alive = read("keep_alive", &lookup)?.or(self.keep_alive);
        self.renew_interval = read("renew_interval", &lookup)?.or(self.renew_interval);
        self.renew_timeout = read("renew_timeout", &lookup)?.or(self.renew_timeout);
        self.expiring_before = read("expiring_before", &lookup)?.or(self.expiring_before);
        self.max_lifetime = read("max_lifetime", &lookup)?.or(self.max_lifetime);
        self.label = read("label", &lookup)?.or(self.label);
        Ok(self)
    }
}
