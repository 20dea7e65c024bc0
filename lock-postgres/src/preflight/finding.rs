//! What a preflight reports.

use std::fmt;

use crate::Severity;

/// An issue reported by [`PostgresConfig::preflight`](crate::PostgresConfig::preflight).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The name of the check: `version`, `role`, `encoding`, `persistence`, `schema`,
    /// `permissions`, `replicas`, `hosts`, `publication`, `vacuum`, `encryption`, `lock`, `clock`
    /// or `listen`.
    pub check: &'static str,
    /// How serious the issue is. With `Refuse`, connecting fails too, unless the check is `hosts`
    /// or `lock`.
    pub severity: Severity,
    /// The issue and its possible consequences.
    pub reason: String,
    /// How to fix it.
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
