//! What a preflight reports.

use std::fmt;

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// Good to know.
    Note,
    /// Usable, with the risk that the finding describes.
    Warn,
    /// Not fit for locks as it is. Connecting fails too, unless the finding is about `hosts` or the
    /// trial `lock`.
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

/// One thing that [`PostgresConfig::preflight`](crate::PostgresConfig::preflight) found, with what
/// to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// What was looked at: `version`, `role`, `encoding`, `persistence`, `schema`, `permissions`,
    /// `replicas`, `hosts`, `publication`, `vacuum`, `encryption`, `lock`, `clock` or `listen`.
    pub check: &'static str,
    /// How bad it is.
    pub severity: Severity,
    /// What was found, and what can happen because of it.
    pub reason: String,
    /// What to do.
    pub remedy: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<6} {:<11} {} -> {}", self.severity, self.check, self.reason, self.remedy)
    }
}

impl Finding {
    pub(super) fn new(check: &'static str, severity: Severity, reason: &str, remedy: &str) -> Self {
        Self { check, severity, reason: reason.into(), remedy: remedy.into() }
    }
}
