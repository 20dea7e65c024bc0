//! Reads settings from environment variables. They are validated later, like all others.

use leasehold::{
    Result,
    setting::{self, read},
};

use super::{PostgresConfig, url::read_file};

impl PostgresConfig {
    /// Reads settings from the environment of this process: `<prefix>URL`, `LISTEN_URL`,
    /// `ROOT_CERTIFICATE`, `RESPONSE_TIMEOUT`, `CONNECTION_TIMEOUT`, `INSTALL` and
    /// `ALLOW_FSYNC_OFF`. The certificate is in PEM form, or the path of such a file.
    /// A setting without a variable keeps its value. [`setting`] says how values
    /// are written.
    ///
    /// # Errors
    /// [`Invalid`](leasehold::ErrorKind::Invalid) if a value can't be read. The error names the
    /// variable, but does not repeat the value.
    pub fn env(self, prefix: &str) -> Result<Self> {
        let filled = self.variables(setting::environment(prefix));
        let filled = filled.map_err(|error| error.with_variable_under(prefix))?;
        Ok(Self { environment: Some(prefix.to_owned()), ..filled })
    }

    /// As [`env`](Self::env), from any source: `lookup` is asked for `URL`, `LISTEN_URL`, …
    ///
    /// # Errors
    /// As [`env`](Self::env).
    pub fn variables(self, lookup: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let (lookup, old) = (&lookup, self);
        let root_certificate = read("root_certificate", lookup)?.map(|text: String| {
            if text.contains("-----") {
                Ok(text.into_bytes())
            } else {
                read_file("root_certificate", &text)
            }
        });
        Ok(Self {
            url: read("url", lookup)?.unwrap_or(old.url),
            listen_url: read("listen_url", lookup)?.or(old.listen_url),
            root_certificate: root_certificate.transpose()?.or(old.root_certificate),
            response_timeout: read("response_timeout", lookup)?.unwrap_or(old.response_timeout),
            connection_timeout: read("connection_timeout", lookup)?
                .unwrap_or(old.connection_timeout),
            install: read("install", lookup)?.unwrap_or(old.install),
            allow_fsync_off: read("allow_fsync_off", lookup)?.unwrap_or(old.allow_fsync_off),
            ..old
        })
    }
}
