//! The safety rules, which specify what `docs/guarantees.md` promises and what that rests on.
//!
//! Change a rule in this folder only together with the guarantees. None depends on `cost`.

pub(super) mod absence;
mod assumptions;
mod exclusion;
pub(super) mod guards;
mod holds;
mod jobs;
mod knowledge;
mod liveness;
pub(super) mod manifests;
mod marks;
mod old_primaries;
pub(super) mod promises;
pub(super) mod quarantines;
mod reconnects;
mod registries;
pub(super) mod requests;
mod responses;

use super::{
    QuarantineRule, Rule, describe, earliest_violation, facts::Facts, quarantine_violation,
};
use crate::client_log::Overlap;

const RULES: &[Rule] = &[
    ("a promise is broken", promises::is_broken),
    ("a valid lease is missing on an open server", exclusion::is_missing),
    ("a query has called a held key free", exclusion::is_called_free),
    ("a refused call has cost a lease", exclusion::is_lost_to_a_rejection),
    ("a holder has come back late", reconnects::holder_is_late),
    ("a closed server has granted a lease", exclusion::is_granted_while_closed),
    ("a lease was renewed too soon after a failover", exclusion::is_renewed_too_soon),
    ("a quarantine has not waited for an absent holder", absence::opens_too_soon),
    ("renewals have not waited for an absent holder", absence::renews_too_soon),
    ("a lost lease was not brought back", exclusion::is_not_reclaimed),
    ("a lease was lost without a cause", exclusion::is_lost_without_cause),
    ("a holder was not told of its loss", exclusion::is_not_notified),
    ("a release has hidden a loss", exclusion::hides_a_loss),
    ("a holder is not in the registry", exclusion::is_unregistered),
    ("a process has left the registry beside replicas", exclusion::is_unregistered_with_replicas),
    (
        "a manifest names a downgraded lease as exclusive",
        manifests::is_downgraded_before_its_manifest,
    ),
    ("no manifest covers a lease", manifests::is_unpublished),
    ("a long lease was relied on before it was published", manifests::is_published_late),
    ("a manifest names a lease that is over", manifests::is_published_after_its_end),
    ("a registry has forgotten a revocation", manifests::loses_its_revocation),
    ("a holder still has a place in the queue", exclusion::is_still_queued),
    ("a lease has more permits than it was granted", exclusion::has_grown),
    ("a token has not grown", exclusion::has_an_old_token),
    ("a new permit is one of more than the limit", exclusion::is_over_the_limit),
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
    ("a waiter was overtaken", requests::is_overtaken),
    ("an id does not lead to its place in the queue", requests::is_misplaced),
    ("a key is free within a minimum hold", holds::ends_early),
    ("a lease is longer than its ttl", requests::outlasts_its_ttl),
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
];

const QUARANTINE_RULE: QuarantineRule = ("a quarantine was too short", quarantines::is_too_short);

/// Describes at most one violation of each rule.
pub(super) fn violations(facts: &Facts<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    violations.extend(two_holders(facts));
    violations.extend(RULES.iter().filter_map(|rule| earliest_violation(facts, rule)));
    violations.extend(unexcused_response(facts));
    violations.extend(quarantine_violation(facts, &QUARANTINE_RULE));
    violations.extend(registries::split(facts));
    violations.extend(reconnects::late_witness(facts));
    violations.extend(marks::finding(facts));
    violations.extend(jobs::finding(facts));
    if let Some(error) = facts.observed.failed_scripts.first() {
        violations.push(format!("a command has failed: {error}"));
    }
    violations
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
