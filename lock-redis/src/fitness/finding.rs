//! The public result of the preflight, which checks whether a server is configured safely for
//! locks: a [`Preflight`] with one [`Finding`] for each problem.

use std::fmt;

use leasehold::{Effect, Error, ErrorKind, Result};
pub(crate) use leasehold_net::Severity;

use crate::error::coded;

/// The category of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Check {
    /// Whether the server's version is supported.
    Version,
    /// Whether the address leads to a single primary.
    Role,
    /// Whether the server may evict keys under memory pressure.
    Eviction,
    /// What the server loses in a restart.
    Persistence,
    /// What the server loses in a failover.
    Replicas,
    /// How the server's wall clock compares with this machine's.
    Clock,
    /// Whether this user has the permissions that locks need.
    Permissions,
    /// Whether enough nodes of a quorum respond, and no two are the same server.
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

/// A problem that a preflight check found, with its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The check that found the problem.
    pub check: Check,
    /// How serious the problem is.
    pub severity: Severity,
    /// The problem and its possible consequences.
    pub reason: String,
    /// How to fix the problem.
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

/// The result of [`RedisBackend::preflight`](crate::RedisBackend::preflight).
///
/// `Display` prints one line per finding, the most severe first.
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

    /// Returns all findings, the most severe first.
    #[must_use]
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Returns `true` if no finding has [`Severity::Refuse`].
    #[must_use]
    pub fn is_fit(&self) -> bool {
        self.refusals().next().is_none()
    }

    /// Returns the findings that have [`Severity::Refuse`].
    pub fn refusals(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.severity == Severity::Refuse)
    }

    /// Returns `self`, or an error if any finding has [`Severity::Refuse`].
    ///
    /// # Errors
    /// [`Unsupported`](ErrorKind::Unsupported), with the reason and remedy of the first such
    /// finding.
    pub fn or_refuse(self) -> Result<Self> {
        let first_refusal = self.refusals().next();
        let Some(Finding { check, reason, remedy, .. }) = first_refusal else {
            return Ok(self);
        };

        let message = format!("the server is not fit for locks: {reason} -> {remedy}");
        let error = Error::new(ErrorKind::Unsupported, Effect::None, message);
        Err(coded(error, &format!("PREFLIGHT {check}")))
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
