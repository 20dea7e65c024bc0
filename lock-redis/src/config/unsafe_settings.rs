//! What to do about a server that is not fit for locks.

use leasehold::setting::Setting;

/// How to handle a server whose configuration is unsafe for locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnsafeSettings {
    /// Do not connect.
    #[default]
    Refuse,
    /// Connect, and log a warning.
    Warn,
    /// Connect without this check.
    Ignore,
}

impl Setting for UnsafeSettings {
    fn from_text(text: &str) -> Result<Self, &'static str> {
        match &*text.to_ascii_lowercase() {
            "refuse" => Ok(Self::Refuse),
            "warn" => Ok(Self::Warn),
            "ignore" => Ok(Self::Ignore),
            _ => Err("refuse, warn or ignore"),
        }
    }
}

/// Deserializes `refuse`, `warn` or `ignore`, ignoring case. Requires the `serde` feature.
#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for UnsafeSettings {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let invalid = |bound| serde::de::Error::custom(format_args!("must be {bound}"));
        leasehold::setting::parse(&String::deserialize(deserializer)?).map_err(invalid)
    }
}
