//! What a preflight says.

use std::fmt;

use leasehold::{Effect, Error, ErrorKind, Result};

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// Good to know.
    Note,
    /// Usable, with the risk that the finding describes.
    Warn,
    /// Not fit for locks as it is.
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

/// What was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Check {
    /// Whether the server's version is supported.
    Version,
    /// Whether the server is a primary.
    Role,
    /// Whether the server may evict keys when memory is short.
    Eviction,
    /// What the server loses in a restart.
    Persistence,
    /// What the server loses in a failover.
    Replicas,
    /// How the server's wall clock compares with this machine's.
    Clock,
    /// Whether this user has the permissions that locks need.
    Permissions,
    /// Whether enough servers of a quorum answer, and no two are the same server.
    Quorum,
    /// Whether a holder can notice in time that the server was replaced.
    Network,
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Version => "version",
            Self::Role => "role",
            Self::Eviction => "eviction",
            Self::Persistence => "persistence",
            Self::Replicas => "replicas",
            Self::Clock => "clock",
            Self::Permissions => "permissions",
            Self::Quorum => "quorum",
            Self::Network => "network",
        })
    }
}

/// One thing that was found, with what to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What was looked at.
    pub check: Check,
    /// How bad it is.
    pub severity: Severity,
    /// What was found, and what can happen because of it.
    pub reason: String,
    /// What to do.
    pub remedy: String,
}

pub(super) fn finding(
    check: Check,
    severity: Severity,
    reason: impl Into<String>,
    remedy: impl Into<String>,
) -> Finding {
    Finding { check, severity, reason: reason.into(), remedy: remedy.into() }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<6} {:<11} {} -> {}", self.severity, self.check, self.reason, self.remedy)
    }
}

/// What [`RedisBackend::preflight`](crate::RedisBackend::preflight) found, the worst first.
/// `Display` prints a line for each finding.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
#[must_use]
pub struct Preflight {
    findings: Vec<Finding>,
}

impl Preflight {
    pub(crate) fn new(mut findings: Vec<Finding>) -> Self {
        findings.sort_by_key(|finding| (std::cmp::Reverse(finding.severity), finding.check));
        Self { findings }
    }

    /// What was found, the worst first.
    #[must_use]
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Whether the server is fit for locks: no finding is a refusal.
    #[must_use]
    pub fn is_fit(&self) -> bool {
        self.refusals().next().is_none()
    }

    /// What makes the server unfit.
    pub fn refusals(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.severity == Severity::Refuse)
    }

    /// Returns these findings, or an error if one of them makes the server unfit.
    ///
    /// # Errors
    /// [`Unsupported`](ErrorKind::Unsupported) with the reason and the remedy of the first refusal.
    pub fn or_refuse(self) -> Result<Self> {
        let refused = self.refusals().next().map(|finding| {
            let Finding { check, reason, remedy, .. } = finding;
            let message = format!("the server is not fit for locks: {reason} -> {remedy}");
            let error = Error::new(ErrorKind::Unsupported, Effect::None, message);
            error.with_code(format!("PREFLIGHT {check}"))
        });
        refused.map_or(Ok(self), Err)
    }
}

impl fmt::Display for Preflight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.findings.is_empty() {
            return f.write_str("nothing found");
        }
        for (index, finding) in self.findings.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{finding}")?;
        }
        Ok(())
    }
}
