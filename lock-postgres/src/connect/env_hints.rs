//! Adds hints to errors that a libpq environment variable may have caused.
//!
//! These variables are often set for another program or database, so they are easy to overlook.

use leasehold::{Error, ErrorKind};

use crate::error::{NO_PASSWORD, is_wrong_password};

/// The connection options that came from environment variables.
#[derive(Clone, Default)]
pub(crate) struct EnvHints {
    /// Each variable, with the option that it has set.
    pub(crate) variables: Vec<(&'static str, &'static str)>,
    /// Why the password file was not read, if there is one.
    pub(crate) unread_passfile: Option<String>,
}

impl EnvHints {
    /// Adds to an error of the settings, or of an attempt to connect, which variables may have
    /// caused it and how the url overrides them.
    pub(crate) fn explain(&self, error: Error) -> Error {
        let text = error.to_string();
        let error = match self.unread_passfile.as_ref().filter(|_| text.contains(NO_PASSWORD)) {
            Some(why) => error.with_context(why),
            None => error,
        };

        let causes =
            self.variables.iter().filter(|(_, option)| may_have_caused(option, &error, &text));
        let (mut names, options): (Vec<_>, Vec<_>) = causes.copied().unzip();
        names.dedup();
        if names.is_empty() {
            return error;
        }

        let overrides: Vec<_> = options.iter().map(|option| override_of(option)).collect();
        let may_lack_tls = text.contains("does not support TLS")
            || matches!(error.kind(), ErrorKind::Invalid | ErrorKind::Unsupported);
        let without_tls =
            match may_lack_tls && options.iter().any(|option| option.starts_with("ssl")) {
                true => ", or `sslmode=disable` if this server has no TLS",
                false => "",
            };

        error.with_context(format_args!(
            "with {} from the environment (to override that, give the url {}{without_tls})",
            names.join(", "),
            overrides.join(" and "),
        ))
    }
}

/// Whether the value of an option can have caused an error, whose text is given too.
fn may_have_caused(option: &str, error: &Error, text: &str) -> bool {
    let has = |patterns: &[&str]| patterns.iter().any(|pattern| text.contains(pattern));
    let kind = error.kind();
    let code = error.code();
    if kind == ErrorKind::Invalid {
        return error.argument() == Some(option) || text.contains(&format!("`{option}`"));
    }

    // The server's messages may be translated, and a pooler has one code for all.
    let lacks_database = code == Some("3D000") || has(&["no such database"]);
    match option {
        "host" | "hostaddr" | "port" => kind == ErrorKind::Unavailable || lacks_database,
        "dbname" => lacks_database,
        "user" => {
            kind == ErrorKind::Denied && code.is_some() && !lacks_database || has(&[NO_PASSWORD])
        }
        "password" | "passfile" => is_wrong_password(error),
        "channel_binding" => has(&["channel binding"]),
        _ => has(&["TLS", "SSL", "certificate", "encryption", "channel binding"]),
    }
}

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
