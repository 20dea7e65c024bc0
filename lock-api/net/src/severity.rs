//! How serious a finding of a backend's preflight is. The backends export this type.

use std::fmt;

/// The severity of a preflight's finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// The finding is informational.
    Note,
    /// The server is usable, with the risk that the finding describes.
    Warn,
    /// The server must not be used for locks until this is fixed.
    Refuse,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Note => "note",
            Self::Warn => "warn",
            Self::Refuse => "refuse",
        })
    }
}
