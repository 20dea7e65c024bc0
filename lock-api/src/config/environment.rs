//! Fills a configuration from environment variables.

use super::{ConfigBuilder, builder::Origin};
use crate::{
    Result,
    setting::{self, read},
};

impl ConfigBuilder {
    /// Fills from the process's environment: `<prefix>TTL=30s`, `<prefix>KEEP_ALIVE=true`, and so
    /// on. The names are `TTL`, `MAX_TTL`, `WAIT`, `OP_TIMEOUT`, `DRIFT_RATE_PPM`, `DRIFT_FIXED`,
    /// `KEEP_ALIVE`, `RENEW_INTERVAL`, `RENEW_TIMEOUT`, `EXPIRING_BEFORE`, `MAX_LIFETIME` and
    /// `LABEL`. What is not set, or is empty, is left as it is; variables under the prefix that
    /// name no setting are ignored. [`setting`] says how values are written.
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
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for a value that can't be read, naming the
    /// setting and not the value, which may be a secret in the wrong place.
    pub fn env(self, prefix: &str) -> Result<Self> {
        let filled = self.variables(setting::environment(prefix));
        let mut filled = filled.map_err(|error| error.with_variable_under(prefix))?;
        filled.environment = Origin(Some(prefix.to_owned()));
        Ok(filled)
    }

    /// As [`env`](Self::env), from any source: `lookup` is asked for `TTL`, `KEEP_ALIVE`, …
    ///
    /// # Errors
    /// As [`env`](Self::env).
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
