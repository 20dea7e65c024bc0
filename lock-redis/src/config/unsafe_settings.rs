//! What to do about a server that is not fit for locks.

/// What to do about a server whose settings are not fit for locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(rename_all = "lowercase"))]
pub enum UnsafeSettings {
    /// Do not connect.
    #[default]
    Refuse,
    /// Connect, and log a warning.
    Warn,
    /// Connect without this check.
    Ignore,
}

impl UnsafeSettings {
    pub(crate) const NAMES: &str = "refuse, warn or ignore";

    /// Reads one of [`NAMES`](Self::NAMES).
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name {
            "refuse" => Some(Self::Refuse),
            "warn" => Some(Self::Warn),
            "ignore" => Some(Self::Ignore),
            _ => None,
        }
    }
}
