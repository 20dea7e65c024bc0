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
    SentinelLogin,
    /// Whether there is TLS.
    Tls,
    /// Whether the server's certificate is checked.
    Verification,
    /// Whether that check is disabled.
    NoVerification,
    /// Certificates, protocol versions and other details of TLS.
    TlsDetail,
}

impl OptionKind {
    /// Classifies an option. Returns `None` if it is safe to ignore, such as `family`.
    fn of(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase().replace(['_', '-', '.'], "");
        let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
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
        let switch = setting::parse::<bool>(value).ok();
        let is_tls = matches!(info.addr(), ConnectionAddr::TcpTls { .. });
        match self {
            Self::Database => value.parse() == Ok(settings.db()),
            Self::User => value == settings.username().unwrap_or("default"),
            Self::Password => value == settings.password().unwrap_or_default(),
            Self::Tls => switch.or(value.is_empty().then_some(true)) == Some(is_tls),
            Self::Verification => {
                let required = ["required", "cert_required", "full", "peer"];
                is_tls && (switch == Some(true) || required.contains(&&*value.to_lowercase()))
            }
            Self::NoVerification => switch == Some(false),
            Self::SentinelLogin | Self::TlsDetail => false,
        }
    }

    /// Explains what to write instead of the option.
    fn remedy(self, value: &str, info: &ConnectionInfo) -> String {
        let is_socket = matches!(info.addr(), ConnectionAddr::Unix(_));
        let number =
            value.parse::<u16>().map_or_else(|_| "NUMBER".to_owned(), |number| number.to_string());
        match self {
            Self::Database if is_socket => return format!("name the database once, as `?db={number}`"),
            Self::Database => return format!("end the path of the url with the database, as `/{number}`"),
            Self::User | Self::Password if is_socket => "give the login once, as `?user=USER&pass=PASSWORD`",
            Self::User | Self::Password => "give the login before the host, as `USER:PASSWORD@HOST`",
            Self::SentinelLogin => "use the settings `sentinel_user` and `sentinel_password`",
            Self::Tls => "the scheme decides, `rediss://` with TLS and `redis://` without",
            Self::Verification | Self::NoVerification => {
                "`rediss://` always checks the certificate; to trust a self-signed one, give it as `root_certificate`"
            }
            Self::TlsDetail => {
                "use `rediss://`, and the settings `root_certificate`, `client_certificate` and `client_key`"
            }
        }
        .to_owned()
    }
}

/// Checks that a URL's options, which follow its `?` or `#`, agree with the parsed `info`.
pub(super) fn check(options: &str, info: &ConnectionInfo) -> Result<()> {
    let decode =
        |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let passes = |option: &str| {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let name = decode(name);
        let value = decode(value);
        match OptionKind::of(&name) {
            Some(kind) if kind.is_in_effect(&value, info) => Ok(true),
            Some(kind) => Err(rejection(&name, &kind.remedy(&value, info))),
            None => Ok(false),
        }
    };

    for option in options.split(['&', '#']) {
        // Some clients use other separators. An accepted option is not split, since it may be a
        // password that contains them.
        if !passes(option)? {
            option.split([';', ',', '?']).try_for_each(|part| passes(part).map(drop))?;
        }
    }
    Ok(())
}

/// The error for a rejected option. It never shows the value, nor a name that could be part of a
/// value.
fn rejection(name: &str, remedy: &str) -> Error {
    let plain = |c: char| c.is_ascii_alphabetic() || "_-.".contains(c);
    let name = if name.len() <= 32 && name.chars().all(plain) { name } else { "…" };
    let bound = format!("without the option `{name}`, which would have no effect: {remedy}");
    Error::invalid("url", "…", bound)
}
