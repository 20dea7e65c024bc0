//! Judges a run: by what the programs have seen, and by the state of the servers after each step.

mod absence;
mod answers;
mod assumption;
mod claims;
mod events;
mod floods;
mod guards;
mod handshakes;
mod holds;
mod incidents;
mod jobs;
mod leases;
mod manifests;
mod marks;
mod old_primaries;
mod progress;
mod promises;
mod promptness;
mod quarantines;
mod registries;
mod returns;
mod safety;
mod slowness;
mod terms;
mod watcher;

use leasehold_testkit::harness::{Finding, Run};

use self::assumption::Facts;
pub(crate) use self::{promises::Covered, watcher::Watcher};
use crate::{
    book::{Book, Tenure, Time},
    habits::WorkloadConfig,
    site::Deployment,
};

/// A rule that a tenure can break: its name, and when the tenure with a number broke it.
type Rule = (&'static str, fn(&Facts<'_>, usize) -> Option<Time>);

const RULES: &[Rule] = &[
    ("a promise is broken", promises::is_broken),
    ("a valid lease is missing on an open server", safety::is_missing),
    ("a refused call has cost a lease", safety::is_lost_to_a_refusal),
    ("a holder has come back late", returns::holder_is_late),
    ("a closed server has granted a lease", safety::is_granted_while_closed),
    ("a lease was renewed too soon after a failover", safety::is_renewed_too_soon),
    ("a quarantine has not waited for an absent holder", absence::opens_too_soon),
    ("renewals have not waited for an absent holder", absence::renews_too_soon),
    ("a lost lease was not brought back", safety::is_not_brought_back),
    ("a lease was lost without a cause", safety::is_lost_without_cause),
    ("a holder was not told of its loss", safety::is_not_told),
    ("a release has hidden a loss", safety::hides_a_loss),
    ("a holder is not in the registry", safety::is_unregistered),
    ("a process has left the registry beside replicas", safety::is_unregistered_beside_replicas),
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
    ("a replaced primary was believed", old_primaries::is_of_a_replaced_primary),
    ("a grant without a confirmation was passed on", old_primaries::is_passed_on_unconfirmed),
    ("a release of an old primary was reclaimed late", old_primaries::is_released_again_too_late),
    ("a process has gone back to an old primary", old_primaries::goes_back),
    ("a renewed lease has ended without a cause", progress::ends_without_cause),
    ("a lease was given up without a replica", progress::is_given_up_without_replicas),
    ("a waiter of another process got more than an offer", progress::is_granted_whole),
    ("a key stays taken", progress::is_left_over),
    ("a revoked lease has come back", progress::is_back_after_revocation),
    ("the key of a dead process stays taken for too long", progress::outlives_its_process),
    ("a free key was refused", progress::is_refused_without_cause),
    ("a waiter has not noticed that its key is free", promptness::waits_for_a_free_key),
    ("a waiter has stopped asking for a free key", promptness::stops_asking),
    ("a call has failed without a cause", promptness::fails_without_cause),
    ("a waiter was overtaken", terms::is_overtaken),
    ("an id does not lead to its place in the queue", terms::is_misplaced),
    ("a wait has outlasted its deadline", terms::outlasts_its_deadline),
    ("a wait on well servers has ended late", terms::ends_late),
    ("a key is free within a minimum hold", holds::ends_early),
    ("a lease is longer than its ttl", terms::outlasts_its_ttl),
    ("a key was freed late", terms::is_freed_late),
    ("a request that fits was kept out", terms::is_kept_out),
    ("a lease that had ended is live again", answers::is_revived),
    ("a server has granted an old token", answers::is_granted_an_old_token),
    ("a failed request has left its lease", answers::is_orphaned),
    ("a release has left a vote", answers::leaves_a_vote),
    ("a request without effect has left a lease", answers::denies_its_effect),
    ("a release has hidden a rival", answers::hides_a_rival),
    ("a release has hidden a revocation", answers::hides_a_revocation),
    ("a holder was notified late", guards::is_notified_late),
    ("a guard has outlived its revocation", guards::outlives_its_revocation),
    ("a revocation has left a lease", guards::escapes_a_revocation),
    ("a guard has ignored a step of the clock", guards::ignores_a_step),
    ("a failed renewal was not repeated", guards::is_not_renewed_again),
    ("a lease has not regained a vote", guards::regains_no_vote),
    ("a silent connection has cost a lease", terms::is_lost_to_silence),
    ("a slow server has cost a lease", slowness::costs_a_lease),
    ("a slow server has cost a wait", slowness::costs_a_wait),
    ("a slow server has cost a connection", slowness::costs_a_connection),
    ("a wait has ended before its deadline", slowness::ends_a_wait_early),
];

/// A rule that a quarantine can break: its name, and whether the one with a number broke it.
type QuarantineRule = (&'static str, fn(&Facts<'_>, usize) -> bool);

const QUARANTINE_RULES: &[QuarantineRule] = &[
    ("a quarantine was too short", quarantines::is_too_short),
    ("a quarantine was too long", quarantines::is_too_long),
    ("a quarantine had no cause", quarantines::is_without_cause),
    ("a process has sent heartbeats without a pause", quarantines::is_hammered),
];

/// Adds to the findings of the run. Each rule gives one at most.
pub(crate) fn judge(
    run: &mut Run,
    site: &Deployment,
    habits: &WorkloadConfig,
    book: &Book,
    watcher: &Watcher,
) -> Covered {
    let (pages, state) = (book.open(), watcher.state());
    let mut facts = Facts::new(run, site, &pages, &state.seen);
    if habits.has_flaky_marks {
        facts.faults.add(Time::ZERO, Time::MAX);
    }
    // The rule `is_left_over` knows what excuses those.
    run.findings.retain(|finding| !matches!(finding, Finding::Orphan { .. }));
    let is_fault = |(at, parties): &&(Time, Vec<usize>)| {
        parties.iter().all(|it| facts.must_last(*it, *at) && !facts.may_be_displaced(*it, *at))
    };
    let overlap = pages.overlaps.iter().find(is_fault).map(|(at, parties)| {
        let parties: Vec<_> = parties.iter().map(|it| describe(&facts, *it)).collect();
        format!("two processes hold one lock: at {at:?}, {}", parties.join(", and "))
    });
    let broken = RULES.iter().filter_map(|(rule, when)| {
        let each = (0..state.seen.stored.len()).filter_map(|it| Some((when(&facts, it)?, it)));
        each.min().map(|(at, number)| format!("{rule}: at {at:?}, {}", describe(&facts, number)))
    });
    let quarantines = QUARANTINE_RULES.iter().filter_map(|(rule, is_broken)| {
        let number = (0..state.seen.quarantines.len()).find(|it| is_broken(&facts, *it))?;
        Some(format!("{rule}: {:?}", state.seen.quarantines[number]))
    });
    let surprise = pages.surprises.iter().find(|it| !answers::is_excused(&facts, it));
    let surprise =
        surprise.map(|it| format!("{}: at {:?}, {}", it.rule, it.at, describe(&facts, it.tenure)));
    let failed =
        state.seen.failed_scripts.first().map(|error| format!("a command has failed: {error}"));
    let handshakes = handshakes::too_many(&facts, run);
    run.findings.extend(
        overlap
            .into_iter()
            .chain(broken)
            .chain(surprise)
            .chain(quarantines)
            .chain(handshakes)
            .chain(registries::split(&facts))
            .chain(registries::needless_entry(&facts, habits))
            .chain(returns::late_witness(&facts))
            .chain(floods::finding(&facts))
            .chain(incidents::finding(&facts, &habits.incidents))
            .chain(marks::finding(&facts))
            .chain(jobs::finding(&facts))
            .chain(failed)
            .map(Finding::Failed),
    );
    Covered::count(&facts)
}

fn describe(facts: &Facts<'_>, number: usize) -> String {
    let Tenure { request, key, process, terms, requested_at, got, end, .. } =
        &facts.pages.tenures[number];
    let (key, client, share, ttl) = (&facts.pages.keys[*key].0, process.0, terms.share, terms.ttl);
    let got = got.map_or_else(String::new, |(at, _)| format!(", held from {at:?}"));
    let end =
        end.map_or_else(String::new, |it| format!(", ended at {:?} (loss: {:?})", it.at, it.loss));
    format!(
        "request {request} of client {client} for {key} ({share:?}, ttl {ttl:?}), asked at {requested_at:?}{got}{end}"
    )
}
