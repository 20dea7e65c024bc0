//! The preflight of a quorum. It merges the findings of its nodes, and checks that enough of them
//! respond, and that no two are the same server.

use leasehold::Result;

use super::report::{ServerReport, merge_findings};
use crate::fitness::{Check, Finding, Preflight, Severity};

/// Combines the findings of all nodes, or the errors of those that can't be checked. A lease needs
/// `needed` of the nodes.
pub(crate) fn of_quorum(needed: usize, nodes: Vec<Result<Vec<ServerReport>>>) -> Preflight {
    let count = nodes.len();
    let mut unchecked = Vec::new();
    let mut reports = Vec::<(usize, Vec<ServerReport>)>::new();
    for (number, node) in (1..).zip(nodes) {
        match node {
            Ok(servers) => reports.push((number, servers)),
            Err(error) => unchecked.push(format!("node {number} can't be checked: {error}")),
        }
    }

    let severity_for =
        |votes_left| if votes_left < needed { Severity::Refuse } else { Severity::Warn };
    let severity = severity_for(reports.len());
    let mut findings: Vec<_> = unchecked
        .into_iter()
        .map(|reason| {
            let remedy = format!("restore this node: a lock needs {needed} of {count} nodes");
            Finding { check: Check::Quorum, severity, reason, remedy }
        })
        .collect();

    // If all nodes are needed, two of them may be one server, with different kinds of keys.
    let duplicates = if needed < count { same_servers(&reports) } else { Vec::new() };
    let severity = severity_for(count - duplicates.len());
    findings.extend(duplicates.into_iter().map(|(one, other)| Finding {
        check: Check::Quorum,
        severity,
        reason: format!("nodes {one} and {other} are the same server: it has one vote, and both are lost with it"),
        remedy: "give each node a server of its own".to_owned(),
    }));

    let servers = reports.into_iter().flat_map(|(number, servers)| {
        let named = move |report: ServerReport| ServerReport {
            server: format!("node {number} at {}", report.server),
            ..report
        };
        servers.into_iter().map(named)
    });
    findings.extend(merge_findings(&servers.collect::<Vec<_>>()));
    Preflight::new(findings)
}

/// Pairs of nodes that are the same server, the earlier one first.
fn same_servers(reports: &[(usize, Vec<ServerReport>)]) -> Vec<(usize, usize)> {
    let is_of = |server: &ServerReport, node: &[ServerReport]| {
        server.process.is_some() && node.iter().any(|other| other.process == server.process)
    };
    let duplicates = reports.iter().enumerate().filter_map(|(at, (number, servers))| {
        let same = |(_, before): &&(usize, Vec<ServerReport>)| {
            servers.iter().any(|server| is_of(server, before))
        };
        reports[..at].iter().find(same).map(|(before, _)| (*before, *number))
    });
    duplicates.collect()
}

#[cfg(test)]
mod tests {
    use leasehold::{Effect, Error, ErrorKind};

    use super::*;

    fn node(process: &str) -> Result<Vec<ServerReport>> {
        let server = format!("at-{process}");
        let process = Some(process.to_owned());
        Ok(vec![ServerReport { server, process, clock: None, findings: Vec::new() }])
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
