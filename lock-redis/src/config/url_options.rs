//! Rejects URL options that would be ignored, if they select the database, credentials or
//! encryption.
//!
//! Other clients honour these options. Ignoring `?db=3` would put this process into a different
//! database than other programs with the same URL, so both could hold one key. Honouring it would
//! do the same between versions of Leasehold. Such an option is therefore accepted only if it
//! agrees with the rest of the URL.

use leasehold::{Error, Result, setting};
use percent_encoding::percent_decode_str;
use redis::{ConnectionAddr, ConnectionInfo};

/// What a URL option controls, judging by the names that common clients use for it.
#[derive(Clone, Copy)]
enum OptionKind {
    Database,
    User,
    Password,
    /// The user or password for the Sentinels.
    SentinelLogin,
    /// Whether there is TLS.
    Tls,
    /// Whether the server's certificate is checked.
    Verification,
    /// Whether the check of the server's certificate is disabled.
    NoVerification,
    /// Certificates, protocol versions and other details of TLS.
    TlsDetail,
}

impl OptionKind {
    /// Classifies an option. Returns `None` if it is safe to ignore, such as `family`.
    ///
    /// Case and separators don't matter. Some names match exactly, and others by a fragment. The
    /// first match wins, so that `ssl_handshake_timeout` is a timeout and not a detail of TLS.
    fn of(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase().replace(['_', '-', '.'], "");
        let has = |fragments: &[&str]| contains_any(&name, fragments);
        let is_login =
            has(&["user", "login", "pass", "pwd", "auth", "credential", "token", "secret"]);

        Some(match &*name {
            _ if has(&["timeout"]) => return None,
            "db" | "dbindex" | "dbnum" | "dbnumber" | "defaultdb" | "select" => Self::Database,
            _ if has(&["database"]) => Self::Database,
            "ssl" | "tls" | "secure" | "usessl" | "usetls" | "enabletls" | "encrypt" => Self::Tls,
            _ if has(&["insecure", "skipverif", "noverif"]) => Self::NoVerification,
            _ if has(&["verif", "certreqs", "checkhostname", "rejectunauth"]) => Self::Verification,
            "ca" | "cafile" | "capath" | "key" | "keyfile" | "sni" => Self::TlsDetail,
            _ if has(&["ssl", "tls", "cert", "cipher"]) => Self::TlsDetail,
            _ if is_login && has(&["sentinel"]) => Self::SentinelLogin,
            _ if has(&["user", "login"]) => Self::User,
            _ if is_login => Self::Password,
            _ => return None,
        })
    }

    /// Whether `info` already agrees with this value of the option.
    fn is_in_effect(self, value: &str, info: &ConnectionInfo) -> bool {
        let settings = info.redis_settings();
        // `None` unless the value is a word such as `true` or `off`.
        let as_bool = setting::parse::<bool>(value).ok();
        let is_tls = matches!(info.addr(), ConnectionAddr::TcpTls { .. });
        match self {
            Self::Database => value.parse() == Ok(settings.db()),
            Self::User => value == settings.username().unwrap_or("default"),
            Self::Password => value == settings.password().unwrap_or_default(),
            // A bare `?ssl` asks for TLS.
            Self::Tls if value.is_empty() => is_tls,
            Self::Tls => as_bool == Some(is_tls),
            Self::Verification => {
                let required = ["required", "cert_required", "full", "peer"];
                let is_required = required.contains(&value.to_lowercase().as_str());
                is_tls && (as_bool == Some(true) || is_required)
            }
            Self::NoVerification => as_bool == Some(false),
            Self::SentinelLogin | Self::TlsDetail => false,
        }
    }

    /// Explains what to write instead of the option.
    fn remedy(self, value: &str, info: &ConnectionInfo) -> String {
        let is_socket = matches!(info.addr(), ConnectionAddr::Unix(_));
        match self {
            Self::Database => {
                // The value is shown only if it is a number, since it could be a secret.
                let number = value.parse::<u16>().map_or("NUMBER".to_owned(), |db| db.to_string());
                if is_socket {
                    format!("name the database once, as `?db={number}`")
                } else {
                    format!("end the path of the url with the database, as `/{number}`")
                }
            }
            Self::User | Self::Password if is_socket => {
                "give the login once, as `?user=USER&pass=PASSWORD`".into()
            }
            Self::User | Self::Password => {
                "give the login before the host, as `USER:PASSWORD@HOST`".into()
            }
            Self::SentinelLogin => "use the settings `sentinel_user` and `sentinel_password`".into(),
            Self::Tls => "the scheme decides, `rediss://` with TLS and `redis://` without".into(),
            Self::Verification | Self::NoVerification => {
                "`rediss://` always checks the certificate; to trust a self-signed one, give it as `root_certificate`".into()
            }
            Self::TlsDetail => {
                "use `rediss://`, and the settings `root_certificate`, `client_certificate` and `client_key`".into()
            }
        }
    }
}

/// Why an option is accepted.
#[derive(PartialEq, Eq)]
enum Accepted {
    /// The option agrees with the rest of the URL.
    InEffect,
    /// The option is safe to ignore.
    Irrelevant,
}

/// Checks that a URL's options, which follow its `?` or `#`, agree with the parsed `info`.
pub(super) fn check(options: &str, info: &ConnectionInfo) -> Result<()> {
    for option in options.split(['&', '#']) {
        // Some clients use other separators, so an irrelevant option may hide relevant ones. An
        // option that is in effect is not split, since it may be a password with those characters.
        if check_option(option, info)? == Accepted::Irrelevant {
            for part in option.split([';', ',', '?']) {
                check_option(part, info)?;
            }
        }
    }
    Ok(())
}

/// Checks one `name=value`.
fn check_option(option: &str, info: &ConnectionInfo) -> Result<Accepted> {
    let (name, value) = option.split_once('=').unwrap_or((option, ""));
    let name = url_decode(name);
    let value = url_decode(value);
    match OptionKind::of(&name) {
        None => Ok(Accepted::Irrelevant),
        Some(kind) if kind.is_in_effect(&value, info) => Ok(Accepted::InEffect),
        Some(kind) => Err(rejection(&name, &kind.remedy(&value, info))),
    }
}

fn url_decode(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

fn contains_any(name: &str, fragments: &[&str]) -> bool {
    fragments.iter().any(|fragment| name.contains(fragment))
}

/// The error for a rejected option. It never shows the value, nor a name that could be part of a
/// value.
fn rejection(name: &str, remedy: &str) -> Error {
    let is_name_char = |c: char| c.is_ascii_alphabetic() || "_-.".contains(c);
    let name = if name.len() <= 32 && name.chars().all(is_name_char) { name } else { "…" };
    let bound = format!("without the option `{name}`, which would have no effect: {remedy}");
    Error::invalid("url", "…", bound)
}
