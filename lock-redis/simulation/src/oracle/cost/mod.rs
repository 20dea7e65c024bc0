//! The cost rules, which detect a backend that is safe, but slow or wasteful.
//!
//! Random seeds get one coarse bound for each cost: what the documentation states, plus a fixed
//! tolerance. A bound must not model the implementation. Exact [`figures`] belong in fixed plans.

mod connections;
mod figures;
mod floods;
mod incidents;
mod latency;
mod quarantines;
mod registries;
mod requests;
mod slowness;

use leasehold_testkit::harness::Run;

use super::{QuarantineRule, Rule, earliest_violation, facts::Facts, quarantine_violation};
use crate::{figure::Figure, workload_config::WorkloadConfig};

const RULES: &[Rule] = &[
    ("a waiter has not noticed that its key is free", latency::waits_for_a_free_key),
    ("a waiter has stopped asking for a free key", latency::stops_polling),
    ("a call has failed without a cause", latency::fails_without_cause),
    ("a wait has outlasted its deadline", requests::outlasts_its_deadline),
    ("a wait on well servers has ended late", requests::ends_late),
    ("a key was freed late", requests::is_freed_late),
    ("a request that fits was kept out", requests::is_blocked_without_cause),
    ("a silent connection has cost a lease", requests::is_lost_to_silence),
    ("a slow server has cost a lease", slowness::loses_a_lease),
    ("a slow server has cost a wait", slowness::fails_a_wait),
    ("a slow server has cost a connection", slowness::drops_a_connection),
    ("a wait has ended before its deadline", slowness::ends_a_wait_early),
];

const QUARANTINE_RULES: &[QuarantineRule] = &[
    ("a quarantine was too long", quarantines::is_too_long),
    ("a quarantine has exceeded its limit", quarantines::exceeds_the_limit),
    ("a quarantine had no cause", quarantines::is_without_cause),
    ("a process has sent heartbeats without a pause", quarantines::has_heartbeat_burst),
];

/// Describes at most one violation of each rule.
pub(super) fn violations(
    facts: &Facts<'_>,
    run: &Run,
    workload: &WorkloadConfig,
    figures: &[Figure],
) -> Vec<String> {
    let mut violations = Vec::new();
    violations.extend(RULES.iter().filter_map(|rule| earliest_violation(facts, rule)));
    violations.extend(QUARANTINE_RULES.iter().filter_map(|rule| quarantine_violation(facts, rule)));
    violations.extend(connections::storms_a_stalled_server(facts, run));
    violations.extend(registries::needless_entry(facts, workload));
    violations.extend(floods::finding(facts));
    violations.extend(incidents::finding(facts, &workload.incidents));
    violations.extend(figures::finding(facts, figures));
    violations
}
