//! The oracle, which decides whether a run was correct.
//!
//! During the run, the [`Monitor`] inspects the servers after every step and records what it sees.
//! Afterwards, [`check`] applies the rules to those observations, the clients' log and the injected
//! faults. The function of a rule is named after the violation that it detects, and its comment
//! states the requirement.
//!
//! The oracle has its own copies of the protocol's constants, so that it detects a wrong value in
//! the backend. Factors such as `98 / 100` allow for the drift of the clients' clocks.

mod absence;
mod assumptions;
mod claims;
mod facts;
mod floods;
mod guards;
mod handshakes;
mod holds;
mod incidents;
mod jobs;
mod knowledge;
mod latency;
mod leases;
mod liveness;
mod manifests;
mod marks;
mod monitor;
mod observations;
mod old_primaries;
mod promises;
mod quarantines;
mod reconnects;
mod registries;
mod requests;
mod responses;
mod safety;
mod slowness;

use leasehold_testkit::harness::{Finding, Run};

use self::facts::Facts;
pub(crate) use self::{monitor::Monitor, promises::PromiseCoverage};
use crate::{
    client_log::{Acquisition, Overlap, SharedLog, Time},
    deployment::Deployment,
    workload_config::WorkloadConfig,
};

/// A rule's name, and a check that returns when the acquisition at an index violated it.
type Rule = (&'static str, fn(&Facts<'_>, usize) -> Option<Time>);

const RULES: &[Rule] = &[
    ("a promise is broken", promises::is_broken),
    ("a valid lease is missing on an open server", safety::is_missing),
    ("a query has called a held key free", safety::is_called_free),
    ("a refused call has cost a lease", safety::is_lost_to_a_rejection),
    ("a holder has come back late", reconnects::holder_is_late),
    ("a closed server has granted a lease", safety::is_granted_while_closed),
    ("a lease was renewed too soon after a failover", safety::is_renewed_too_soon),
    ("a quarantine has not waited for an absent holder", absence::opens_too_soon),
    ("renewals have not waited for an absent holder", absence::renews_too_soon),
    ("a lost lease was not brought back", safety::is_not_reclaimed),
    ("a lease was lost without a cause", safety::is_lost_without_cause),
    ("a holder was not told of its loss", safety::is_not_notified),
    ("a release has hidden a loss", safety::hides_a_loss),
    ("a holder is not in the registry", safety::is_unregistered),
    ("a process has left the registry beside replicas", safety::is_unregistered_with_replicas),
    (
        "a manifest names a downgraded lease as exclusive",
        manifests::is_downgraded_before_its_manifest,
    ),
    ("no manifest covers a lease", manifests::is_unpublished),
    ("a long lease was relied on before it was published", manifests::is_published_late),
    ("a manifest names a lease that is over", manifests::is_published_after_its_end),
    ("a registry has forgotten a revocation", manifests::loses_its_revocation),
    ("a holder still has a place in the queue", safety::is_still_queued),
    ("a lease has more permits than it was granted", safety::has_grown),
    ("a token has not grown", safety::has_an_old_token),
    ("a new permit is one of more than the limit", safety::is_over_the_limit),
    ("a replaced primary was believed", old_primaries::trusts_replaced_primary),
    ("a grant without a confirmation was passed on", old_primaries::publishes_unconfirmed_grant),
    ("a release of an old primary was reclaimed late", old_primaries::replays_release_too_late),
    ("a process has gone back to an old primary", old_primaries::returns_to_old_primary),
    ("a renewed lease has ended without a cause", liveness::ends_without_cause),
    ("a lease was given up without a replica", liveness::is_given_up_without_replicas),
    ("a waiter of another process got more than an offer", liveness::skips_the_offer),
    ("a key stays taken", liveness::is_left_over),
    ("a revoked lease has come back", liveness::is_back_after_revocation),
    ("the key of a dead process stays taken for too long", liveness::outlives_its_process),
    ("a free key was refused", liveness::is_refused_without_cause),
    ("a waiter has not noticed that its key is free", latency::waits_for_a_free_key),
    ("a waiter has stopped asking for a free key", latency::stops_polling),
    ("a call has failed without a cause", latency::fails_without_cause),
    ("a waiter was overtaken", requests::is_overtaken),
    ("an id does not lead to its place in the queue", requests::is_misplaced),
    ("a wait has outlasted its deadline", requests::outlasts_its_deadline),
    ("a wait on well servers has ended late", requests::ends_late),
    ("a key is free within a minimum hold", holds::ends_early),
    ("a lease is longer than its ttl", requests::outlasts_its_ttl),
    ("a key was freed late", requests::is_freed_late),
    ("a request that fits was kept out", requests::is_blocked_without_cause),
    ("a lease that had ended is live again", responses::is_revived),
    ("a server has granted an old token", responses::is_granted_an_old_token),
    ("a failed request has left its lease", responses::is_orphaned),
    ("a release has left a vote", responses::leaves_a_vote),
    ("a request without effect has left a lease", responses::denies_its_effect),
    ("a release has hidden a rival", responses::hides_a_rival),
    ("a release has hidden a revocation", responses::hides_a_revocation),
    ("a holder was notified late", guards::is_notified_late),
    ("a guard has outlived its revocation", guards::outlives_its_revocation),
    ("a revocation has left a lease", guards::escapes_a_revocation),
    ("a guard has ignored a step of the clock", guards::ignores_a_clock_step),
    ("a failed renewal was not repeated", guards::skips_renewal_retry),
    ("a lease has not regained a vote", guards::regains_no_vote),
    ("a silent connection has cost a lease", requests::is_lost_to_silence),
    ("a slow server has cost a lease", slowness::loses_a_lease),
    ("a slow server has cost a wait", slowness::fails_a_wait),
    ("a slow server has cost a connection", slowness::drops_a_connection),
    ("a wait has ended before its deadline", slowness::ends_a_wait_early),
];

/// A rule's name, and a check that returns whether the quarantine at an index violated it.
type QuarantineRule = (&'static str, fn(&Facts<'_>, usize) -> bool);

const QUARANTINE_RULES: &[QuarantineRule] = &[
    ("a quarantine was too short", quarantines::is_too_short),
    ("a quarantine was too long", quarantines::is_too_long),
    ("a quarantine has outlasted every entry", quarantines::outlasts_every_entry),
    ("a quarantine has exceeded its limit", quarantines::exceeds_the_limit),
    ("a quarantine had no cause", quarantines::is_without_cause),
    ("a process has sent heartbeats without a pause", quarantines::has_heartbeat_burst),
];

/// Checks a finished run, and adds at most one finding for each rule.
pub(crate) fn check(
    run: &mut Run,
    deployment: &Deployment,
    workload: &WorkloadConfig,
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

    let mut violations = Vec::new();
    violations.extend(two_holders(&facts));
    violations.extend(RULES.iter().filter_map(|rule| earliest_violation(&facts, rule)));
    violations.extend(unexcused_response(&facts));
    violations
        .extend(QUARANTINE_RULES.iter().filter_map(|rule| quarantine_violation(&facts, rule)));
    violations.extend(handshakes::too_many(&facts, run));
    violations.extend(registries::split(&facts));
    violations.extend(registries::needless_entry(&facts, workload));
    violations.extend(reconnects::late_witness(&facts));
    violations.extend(floods::finding(&facts));
    violations.extend(incidents::finding(&facts, &workload.incidents));
    violations.extend(marks::finding(&facts));
    violations.extend(jobs::finding(&facts));
    if let Some(error) = state.observed.failed_scripts.first() {
        violations.push(format!("a command has failed: {error}"));
    }

    run.findings.extend(violations.into_iter().map(Finding::Failed));
    PromiseCoverage::count(&facts)
}

/// Describes the first conflict between guards that all had to be protected.
fn two_holders(facts: &Facts<'_>) -> Option<String> {
    let is_protected =
        |index, at| facts.must_survive(index, at) && !facts.may_be_displaced(index, at);
    let Overlap { at, holders } =
        facts.log.overlaps.iter().find(|overlap| {
            overlap.holders.iter().all(|&holder| is_protected(holder, overlap.at))
        })?;

    let holders: Vec<_> = holders.iter().map(|&holder| describe(facts, holder)).collect();
    Some(format!("two processes hold one lock: at {at:?}, {}", holders.join(", and ")))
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

fn unexcused_response(facts: &Facts<'_>) -> Option<String> {
    let response = facts
        .log
        .unexpected_responses
        .iter()
        .find(|response| !responses::is_excused(facts, response))?;
    Some(format!(
        "{}: at {:?}, {}",
        response.rule,
        response.at,
        describe(facts, response.acquisition)
    ))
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
