//! The findings of several servers, and how they are combined.

use crate::fitness::{ClockOffset, Finding};

/// The preflight's results for one server.
#[derive(Clone, Debug)]
pub(crate) struct ServerReport {
    /// The server's address.
    pub(super) server: String,
    /// Identifies the server's process, if it is known.
    pub(super) run_id: Option<String>,
    pub(super) clock: Option<ClockOffset>,
    pub(super) findings: Vec<Finding>,
}

/// Combines the findings of all servers. A finding that all servers have appears once. Any other
/// finding names its server.
pub(super) fn merge_findings(reports: &[ServerReport]) -> Vec<Finding> {
    let on_all = |finding: &Finding| reports.iter().all(|other| other.findings.contains(finding));
    let mut all = Vec::new();
    for ServerReport { server, findings, .. } in reports {
        for finding in findings {
            if !on_all(finding) {
                let reason = format!("{server}: {}", finding.reason);
                all.push(Finding { reason, ..finding.clone() });
            } else if !all.contains(finding) {
                all.push(finding.clone());
            }
        }
    }
    all
}
