//! The oracle, which decides whether a run was correct.
//!
//! During the run, the [`Monitor`] inspects the servers after every step and records what it sees.
//! Afterwards, [`check`] applies the rules for [`safety`] and [`cost`] to those observations, the
//! clients' log and the injected faults. The function of a rule is named after the violation that
//! it detects, and its comment states the requirement.
//!
//! The oracle has its own copies of the protocol's constants, so that it detects a wrong value in
//! the backend. Factors such as `98 / 100` allow for the drift of the clients' clocks.

mod claims;
mod cost;
mod facts;
mod leases;
mod monitor;
mod observations;
mod safety;

use leasehold_testkit::harness::{Finding, Run};

use self::facts::Facts;
pub(crate) use self::{monitor::Monitor, safety::promises::PromiseCoverage};
use crate::{
    client_log::{Acquisition, SharedLog, Time},
    deployment::Deployment,
    figure::Figure,
    workload_config::WorkloadConfig,
};

/// A rule's name, and a check that returns when the acquisition at an index violated it.
type Rule = (&'static str, fn(&Facts<'_>, usize) -> Option<Time>);

/// A rule's name, and a check that returns whether the quarantine at an index violated it.
type QuarantineRule = (&'static str, fn(&Facts<'_>, usize) -> bool);

/// Checks a finished run, and adds at most one finding for each rule.
pub(crate) fn check(
    run: &mut Run,
    deployment: &Deployment,
    workload: &WorkloadConfig,
    figures: &[Figure],
    log: &SharedLog,
    monitor: &Monitor,
) -> PromiseCoverage {
    let log = log.lock();
    let state = monitor.state();
    let mut facts = Facts::new(run, deployment, &log, &state.observed);
    if workload.has_flaky_marks {
        facts.faults.add(Time::ZERO, Time::MAX);
    }

    // The rule `is_left_over` replaces this check of the testkit, and knows which faults excuse it.
    run.findings.retain(|finding| !matches!(finding, Finding::Orphan { .. }));

    let mut violations = safety::violations(&facts);
    violations.extend(cost::violations(&facts, run, workload, figures));

    run.findings.extend(violations.into_iter().map(Finding::Failed));
    PromiseCoverage::count(&facts)
}

fn earliest_violation(facts: &Facts<'_>, (name, violated_at): &Rule) -> Option<String> {
    let (at, index) = (0..facts.observed.leases.len())
        .filter_map(|index| Some((violated_at(facts, index)?, index)))
        .min()?;
    Some(format!("{name}: at {at:?}, {}", describe(facts, index)))
}

fn quarantine_violation(facts: &Facts<'_>, (name, is_violated): &QuarantineRule) -> Option<String> {
    let quarantines = &facts.observed.quarantines;
    let index = (0..quarantines.len()).find(|&index| is_violated(facts, index))?;
    Some(format!("{name}: {:?}", quarantines[index]))
}

/// Describes an acquisition for a finding.
fn describe(facts: &Facts<'_>, index: usize) -> String {
    let Acquisition { request, key, process, options, requested_at, acquired, end, .. } =
        &facts.log.acquisitions[index];
    let key = &facts.log.keys[*key].name;
    let client = process.client;
    let share = options.share;
    let ttl = options.ttl;

    let acquired =
        acquired.map_or_else(String::new, |acquired| format!(", held from {:?}", acquired.at));
    let end = end
        .map_or_else(String::new, |end| format!(", ended at {:?} (loss: {:?})", end.at, end.loss));
    format!(
        "request {request} of client {client} for {key} ({share:?}, ttl {ttl:?}), asked at {requested_at:?}{acquired}{end}"
    )
}
