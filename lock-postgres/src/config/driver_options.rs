//! Turns the remaining options of an [`Address`] into the configuration of tokio-postgres.
//!
//! This is the last step of the validation, after the options for hosts, TLS and the password file
//! were removed. Options that don't matter for locks are dropped, and unknown ones are rejected.

use std::{error::Error as _, time::Duration};

use leasehold::{__internal::Excerpt, Error, Result};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio_postgres::{Config, config::TargetSessionAttrs};

use super::address::Address;

/// Options of libpq, of other drivers and of poolers that change nothing for locks.
const HARMLESS_OPTIONS: [&str; 21] = [
    "client_encoding",
    "connection_limit",
    "currentSchema",
    "fallback_application_name",
    "gssdelegation",
    "gsslib",
    "krbsrvname",
    "max_protocol_version",
    "min_protocol_version",
    "pgbouncer",
    "pool_max_conns",
    "pool_timeout",
    "prepareThreshold",
    "schema",
    "search_path",
    "sslcompression",
    "sslsni",
    "statement-cache-capacity",
    "statement_cache_size",
    "supa",
    "uselibpqcompat",
];

/// An unknown option with one of these in its name is about encryption or the login.
const SECURITY_WORDS: [&str; 13] = [
    "auth", "cert", "channel", "crl", "crypt", "gss", "require", "scram", "secur", "ssl", "tls",
    "trust", "verif",
];

/// Whether an option can be left out: it changes nothing, or asks for what happens anyway.
pub(super) fn is_harmless(option: &str, value: &str) -> bool {
    let is_any_of = |values: &[&str]| values.iter().any(|known| value.eq_ignore_ascii_case(known));
    match option {
        "gssencmode" => matches!(value, "disable" | "prefer"),
        "requiressl" => value == "0",
        "sslcertmode" => value == "allow",
        "ssl_min_protocol_version" => is_any_of(&["TLSv1", "TLSv1.1", "TLSv1.2"]),
        "ssl_max_protocol_version" => is_any_of(&["TLSv1.3"]),
        _ => HARMLESS_OPTIONS.contains(&option),
    }
}

impl Address<'_> {
    /// The driver's configuration, with defaults that suit locks where the address sets nothing.
    pub(super) fn into_driver_config(mut self, host_count: usize) -> Result<Config> {
        self.options.retain(|option, value| !is_harmless(option, value));
        // libpq and the driver have different names for this option.
        if let Some(count) = self.take("keepalives_count") {
            self.options.insert("keepalives_retries".to_owned(), count);
        }

        let skips_standbys = match self.take("target_session_attrs").as_deref() {
            None | Some("any") => host_count > 1,
            Some("read-write" | "primary") => true,
            Some(other) => {
                let bound = "any, read-write or primary, since locks are on the primary";
                return Err(Error::invalid("target_session_attrs", other.escape_debug(), bound));
            }
        };

        // Each option is first parsed alone, so that an error can name the one at fault.
        for (name, value) in &self.options {
            parse_options([(name, value)]).map_err(|error| self.rejected_option(name, &error))?;
        }
        let mut config =
            parse_options(&self.options).map_err(|error| self.invalid(&error.to_string()))?;

        if let Some(password) = &self.password {
            config.password(password);
        }
        if skips_standbys {
            config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        if config.get_application_name().is_none() {
            config.application_name("leasehold");
        }

        // Without keepalives, a dead connection that only listens would go unnoticed.
        if !self.options.keys().any(|option| option.starts_with("keepalives")) {
            config.keepalives_idle(Duration::from_secs(10));
            config.keepalives_interval(Duration::from_secs(2));
        }
        Ok(config)
    }

    /// The error for an option that the driver rejects. It never suggests removing the option,
    /// since that could leave the connection unprotected.
    fn rejected_option(&self, option: &str, error: &tokio_postgres::Error) -> Error {
        let is_unknown =
            error.source().is_some_and(|cause| cause.to_string().starts_with("unknown option"));
        if !is_unknown {
            return self.invalid_value(option);
        }

        let name = Excerpt(option.escape_debug());
        let lowercase = option.to_ascii_lowercase();
        let is_about_security = SECURITY_WORDS.iter().any(|word| lowercase.contains(word));
        let bound = if is_about_security {
            format!(
                "an address for PostgreSQL whose security options Leasehold can honour, and it \
                 can't honour `{name}` (it verifies a server with `sslmode=verify-full` and \
                 `sslrootcert=FILE`)"
            )
        } else if self.option_after_password == Some(option) {
            "an address for PostgreSQL (unknown option after the password, not shown since it may \
             be a part of that: write `%26` for a `&` in a url, and quote a password with spaces)"
                .to_owned()
        } else {
            format!(
                "an address for PostgreSQL (unknown option `{name}`: Leasehold reads the options \
                 of libpq, tokio-postgres and sqlx, in their spelling)"
            )
        };
        self.invalid(&bound)
    }
}

/// Has the driver parse these options. Only its URL parser takes options by name, so they are
/// written as a URL.
fn parse_options<'a>(
    options: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Result<Config, tokio_postgres::Error> {
    let mut pairs = Vec::new();
    for (name, value) in options {
        let name = utf8_percent_encode(name, NON_ALPHANUMERIC);
        let value = utf8_percent_encode(value, NON_ALPHANUMERIC);
        pairs.push(format!("{name}={value}"));
    }
    format!("postgres://?{}", pairs.join("&")).parse()
}
