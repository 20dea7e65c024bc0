//! The preflight of a quorum: several independent backends, its *nodes*, each of which has one vote
//! for a lock.
//!
//! It merges the findings of the nodes, and checks that enough of them respond, and that no two are
//! the same server.

use leasehold::Result;

use super::report::{ServerReport, merge_findings};
use crate::fitness::{Check, Finding, Preflight, Severity};

/// A node of the quorum that has responded.
struct CheckedNode {
    /// The node's position in the quorum, from 1.
    number: usize,
    /// Several if the node is a Cluster.
    servers: Vec<ServerReport>,
}

impl CheckedNode {
    fn run_ids(&self) -> impl Iterator<Item = &String> {
        self.servers.iter().filter_map(|server| server.run_id.as_ref())
    }

    fn shares_a_server_with(&self, other: &Self) -> bool {
        self.run_ids().any(|run_id| other.has_server(run_id))
    }

    fn has_server(&self, run_id: &str) -> bool {
        self.run_ids().any(|own| own == run_id)
    }
}

/// Combines the reports of all nodes, or the errors of those that can't be checked. A lock needs
/// the votes of `needed` nodes.
pub(crate) fn of_quorum(needed: usize, nodes: Vec<Result<Vec<ServerReport>>>) -> Preflight {
    let count = nodes.len();
    let responding = nodes.iter().filter(|node| node.is_ok()).count();

    let mut findings = Vec::new();
    let mut checked = Vec::new();
    for (number, node) in (1..).zip(nodes) {
        match node {
            Ok(servers) => checked.push(CheckedNode { number, servers }),
            Err(error) => findings.push(Finding {
                check: Check::Quorum,
                severity: severity_of_lost_votes(responding, needed),
                reason: format!("node {number} can't be checked: {error}"),
                remedy: format!("restore this node: a lock needs {needed} of {count} nodes"),
            }),
        }
    }

    // A shared server is allowed if every node is needed anyway, as in a migration between two
    // kinds of keys on one server.
    let tolerates_failures = needed < count;
    if tolerates_failures {
        findings.extend(duplicate_findings(&checked, count, needed));
    }
    findings.extend(merge_findings(&labelled_reports(checked)));
    Preflight::new(findings)
}

/// Losing votes is only a warning while a lock can still get enough.
const fn severity_of_lost_votes(votes_left: usize, needed: usize) -> Severity {
    if votes_left < needed { Severity::Refuse } else { Severity::Warn }
}

/// A finding for each node that is the same server as an earlier one, in a quorum of `count` nodes.
fn duplicate_findings(nodes: &[CheckedNode], count: usize, needed: usize) -> Vec<Finding> {
    let mut reasons = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        let earlier_nodes = &nodes[..index];
        if let Some(earlier) = earlier_nodes.iter().find(|other| node.shares_a_server_with(other)) {
            reasons.push(format!(
                "nodes {} and {} are the same server: it has one vote, and both are lost with it",
                earlier.number, node.number
            ));
        }
    }

    let severity = severity_of_lost_votes(count - reasons.len(), needed);
    let remedy = "give each node a server of its own";
    let finding =
        |reason| Finding { check: Check::Quorum, severity, reason, remedy: remedy.into() };
    reasons.into_iter().map(finding).collect()
}

/// The reports of all servers, each with the number of its node before its address.
fn labelled_reports(nodes: Vec<CheckedNode>) -> Vec<ServerReport> {
    let mut reports = Vec::new();
    for CheckedNode { number, servers } in nodes {
        for report in servers {
            let server = format!("node {number} at {}", report.server);
            reports.push(ServerReport { server, ..report });
        }
    }
    reports
}

#[cfg(test)]
mod tests {
    use leasehold::{Effect, Error, ErrorKind};

    use super::*;

    fn node(run_id: &str) -> Result<Vec<ServerReport>> {
        let server = format!("at-{run_id}");
        let run_id = Some(run_id.to_owned());
        Ok(vec![ServerReport { server, run_id, clock: None, findings: Vec::new() }])
    }

    fn down() -> Result<Vec<ServerReport>> {
        Err(Error::new(ErrorKind::Unavailable, Effect::None, "connection refused"))
    }

    fn severities(needed: usize, nodes: Vec<Result<Vec<ServerReport>>>) -> Vec<Severity> {
        let report = of_quorum(needed, nodes);
        assert!(report.findings().iter().all(|finding| finding.check == Check::Quorum));
        report.findings().iter().map(|finding| finding.severity).collect()
    }

    #[test]
    fn quorum_preflight_fails_only_without_a_majority() {
        use Severity::{Refuse, Warn};

        assert_eq!(severities(2, vec![node("a"), node("b"), node("c")]), []);
        assert_eq!(severities(2, vec![node("a"), down(), node("c")]), [Warn]);
        assert_eq!(severities(2, vec![node("a"), down(), down()]), [Refuse, Refuse]);

        // Nodes on the same server have only one vote.
        assert_eq!(severities(2, vec![node("a"), node("b"), node("a")]), [Warn]);
        assert_eq!(severities(2, vec![node("a"), node("a"), node("a")]), [Refuse, Refuse]);
    }

    /// During a migration, one node locks plain keys and the other locks records.
    #[test]
    fn nodes_may_share_a_server_if_all_are_required() {
        assert_eq!(severities(2, vec![node("a"), node("a")]), []);
    }
}
