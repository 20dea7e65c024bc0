//! Reads settings from environment variables, or from any serde format. They are validated later, like all others.

use std::{str::FromStr, time::Duration};

use leasehold::{Error, Result};

use super::{RedisConfig, server::Server, unsafe_settings::UnsafeSettings};

/// The settings that were given. A setting that is `None` here keeps its value.
#[derive(Default)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(default, deny_unknown_fields))]
struct Given {
    url: Option<String>,
    client_name: Option<String>,
    prefix: Option<String>,
    lanes: Option<usize>,
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    response_timeout: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    connection_timeout: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    user_timeout: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    tombstone_ttl: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    retention: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    ticket_ttl: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    max_ttl: Option<Duration>,
    quarantine: Option<bool>,
    full_quarantine: Option<bool>,
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    quarantine_margin: Option<Duration>,
    unsafe_settings: Option<UnsafeSettings>,
    #[cfg(feature = "tls")]
    root_certificate: Option<String>,
}

impl Given {
    fn fill(self, mut config: RedisConfig) -> RedisConfig {
        fn set<T>(field: &mut T, given: Option<T>) {
            if let Some(given) = given {
                *field = given;
            }
        }
        set(&mut config.server, self.url.map(Server::Url));
        set(&mut config.client_name, self.client_name.map(Some));
        set(&mut config.prefix, self.prefix);
        set(&mut config.lanes, self.lanes);
        set(&mut config.response_timeout, self.response_timeout);
        set(&mut config.connection_timeout, self.connection_timeout);
        set(&mut config.user_timeout, self.user_timeout);
        set(&mut config.tombstone_ttl, self.tombstone_ttl.map(Some));
        set(&mut config.retention, self.retention.map(Some));
        set(&mut config.ticket_ttl, self.ticket_ttl);
        set(&mut config.max_ttl, self.max_ttl);
        set(&mut config.quarantined, self.quarantine);
        set(&mut config.full_quarantine, self.full_quarantine);
        set(&mut config.quarantine_margin, self.quarantine_margin);
        set(&mut config.unsafe_settings, self.unsafe_settings);
        #[cfg(feature = "tls")]
        set(&mut config.root_certificate, self.root_certificate.map(|pem| Some(pem.into_bytes())));
        config
    }

    fn from_variables(lookup: &impl Fn(&str) -> Option<String>) -> Result<Self> {
        let text = |field: &str| lookup(&field.to_uppercase());
        let duration = |field| {
            read(field, text(field), "a duration such as `30s`", |text| {
                humantime::parse_duration(text).ok()
            })
        };
        let switch =
            |field| read(field, text(field), "true or false", |text| bool::from_str(text).ok());
        Ok(Self {
            url: text("url"),
            client_name: text("client_name"),
            prefix: text("prefix"),
            lanes: read("lanes", text("lanes"), "a whole number", |text| text.parse().ok())?,
            response_timeout: duration("response_timeout")?,
            connection_timeout: duration("connection_timeout")?,
            user_timeout: duration("user_timeout")?,
            tombstone_ttl: duration("tombstone_ttl")?,
            retention: duration("retention")?,
            ticket_ttl: duration("ticket_ttl")?,
            max_ttl: duration("max_ttl")?,
            quarantine: switch("quarantine")?,
            full_quarantine: switch("full_quarantine")?,
            quarantine_margin: duration("quarantine_margin")?,
            unsafe_settings: read(
                "unsafe_settings",
                text("unsafe_settings"),
                UnsafeSettings::NAMES,
                UnsafeSettings::named,
            )?,
            #[cfg(feature = "tls")]
            root_certificate: text("root_certificate"),
        })
    }
}

/// Reads a variable, if it is set.
fn read<T>(
    field: &'static str,
    text: Option<String>,
    bound: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>> {
    let read =
        |text: String| parse(text.trim()).ok_or_else(|| Error::unreadable(field, &text, bound));
    text.map(read).transpose()
}

impl RedisConfig {
    /// Reads settings from the environment of this process, such as `<prefix>URL`, `<prefix>RESPONSE_TIMEOUT=250ms` or
    /// `<prefix>QUARANTINE=false`.
    ///
    /// A variable has the name of the setting in capitals. `QUARANTINE=false` means [`without_quarantine`](Self::without_quarantine), and
    /// [`UNSAFE_SETTINGS`](Self::unsafe_settings) is one of `refuse`, `warn`, `ignore`. A setting without a variable keeps its value.
    /// Nothing is checked before [`connect`](Self::connect) or [`validate`](Self::validate).
    ///
    /// ```
    /// use leasehold_redis::RedisConfig;
    ///
    /// let config = RedisConfig::new("redis://127.0.0.1:6379").env("LEASEHOLD_REDIS_")?;
    /// config.validate()?;
    /// # Ok::<(), leasehold::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Invalid`](leasehold::ErrorKind::Invalid) if a value can't be read. The error names the setting, but does not repeat the value.
    pub fn env(self, prefix: &str) -> Result<Self> {
        let filled = self.variables(|name| {
            // A value that is not UTF-8 must not count as unset. It is refused like other text that makes no sense.
            Some(std::env::var_os(format!("{prefix}{name}"))?.to_string_lossy().into_owned())
        });
        let mut filled = filled.map_err(|error| error.with_variable_under(prefix))?;
        filled.environment = Some(prefix.to_owned());
        Ok(filled)
    }

    /// Like [`env`](Self::env), but from any source: `lookup` is called with a name such as `URL` or `PREFIX`, and returns the value.
    ///
    /// # Errors
    /// As [`env`](Self::env).
    pub fn variables(self, lookup: impl Fn(&str) -> Option<String>) -> Result<Self> {
        Ok(Given::from_variables(&lookup)?.fill(self))
    }
}

/// Reads any serde format (feature `serde`). Only `url` is required. Durations are text, such as `"250ms"`. Unknown names are refused.
#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for RedisConfig {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let given = Given::deserialize(deserializer)?;
        let url = given.url.clone().ok_or_else(|| serde::de::Error::missing_field("url"))?;
        Ok(given.fill(Self::new(url)))
    }
}
