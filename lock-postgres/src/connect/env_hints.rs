//! Adds hints to errors that a libpq environment variable may have caused.
//!
//! These variables are often set for another program or database, so they are easy to overlook.
//! `config` records which ones it has used. Errors of the validation and of the dialer then pass
//! through [`EnvHints::explain`].

use leasehold::{Error, ErrorKind};

use crate::error::{INVALID_CATALOG_NAME, NO_PASSWORD, is_wrong_password};

/// What the environment has contributed to a connection's options.
#[derive(Clone, Default)]
pub(crate) struct EnvHints {
    pub(crate) options: Vec<EnvOption>,
    /// Why the password file was not read, if there is one.
    pub(crate) unread_passfile: Option<String>,
}

/// A connection option that came from the environment.
#[derive(Clone, Copy)]
pub(crate) struct EnvOption {
    /// The variable, such as `PGHOST`, or one of libpq's default files, such as `.pgpass`.
    pub(crate) source: &'static str,
    /// The option's name in a URL, such as `host`.
    pub(crate) name: &'static str,
}

impl EnvHints {
    /// Adds to an error which variables may have caused it, and how the URL can override them.
    pub(crate) fn explain(&self, mut error: Error) -> Error {
        let message = error.to_string();
        if let Some(why) = &self.unread_passfile
            && message.contains(NO_PASSWORD)
        {
            error = error.with_context(why);
        }

        let mut suspects = self.options.clone();
        suspects.retain(|option| may_have_caused(option.name, &error, &message));
        if suspects.is_empty() {
            return error;
        }

        // One variable can set two options.
        let mut sources: Vec<_> = suspects.iter().map(|option| option.source).collect();
        sources.dedup();
        let overrides: Vec<_> = suspects.iter().map(|option| override_of(option.name)).collect();

        let suspects_tls = suspects.iter().any(|option| option.name.starts_with("ssl"));
        let may_lack_tls = message.contains("does not support TLS")
            || matches!(error.kind(), ErrorKind::Invalid | ErrorKind::Unsupported);
        let tls_hint = if suspects_tls && may_lack_tls {
            ", or `sslmode=disable` if this server has no TLS"
        } else {
            ""
        };

        error.with_context(format_args!(
            "with {} from the environment (to override that, give the url {}{tls_hint})",
            sources.join(", "),
            overrides.join(" and "),
        ))
    }
}

/// Whether the value of an option can have caused an error with this message.
fn may_have_caused(option: &str, error: &Error, message: &str) -> bool {
    // An error of the validation names the option that it is about.
    if error.kind() == ErrorKind::Invalid {
        return error.argument() == Some(option) || message.contains(&format!("`{option}`"));
    }

    // The server's messages may be translated, so this checks its code. PgBouncer has one code for
    // all errors, so there the message decides.
    let lacks_database =
        error.code() == Some(INVALID_CATALOG_NAME) || message.contains("no such database");
    let is_denied_by_server = error.kind() == ErrorKind::Denied && error.code().is_some();

    match option {
        "host" | "hostaddr" | "port" => error.kind() == ErrorKind::Unavailable || lacks_database,
        "dbname" => lacks_database,
        "user" => (is_denied_by_server && !lacks_database) || message.contains(NO_PASSWORD),
        "password" | "passfile" => is_wrong_password(error),
        "channel_binding" => message.contains("channel binding"),
        _tls_option => {
            let tls_words = ["TLS", "SSL", "certificate", "encryption", "channel binding"];
            tls_words.iter().any(|word| message.contains(word))
        }
    }
}

/// What to write in the URL, so that the variable for this option no longer applies.
fn override_of(option: &str) -> String {
    match option {
        "password" | "passfile" => "a password or `passfile=FILE`".to_owned(),
        "sslmode" => "`sslmode=MODE`".to_owned(),
        "sslrootcert" | "sslcert" | "sslkey" => format!("`{option}=FILE`"),
        "sslnegotiation" => "`sslnegotiation=postgres`".to_owned(),
        "channel_binding" => "`channel_binding=prefer`".to_owned(),
        _ => format!("`{option}={}`", option.to_uppercase()),
    }
}
