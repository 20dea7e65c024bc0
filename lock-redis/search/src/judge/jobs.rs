//! The rules for periodic jobs.

use std::time::Duration;

use super::{assumption::Facts, terms::is_calm};
use crate::{
    book::Time,
    jobs::{JOBS, JobKind, JobRun, PERIOD, PROMPTLY, SkippedRun, TTL},
};

/// A rule that a call of the work can break: its name, and whether this call broke it.
type Rule = (&'static str, fn(&Facts<'_>, &JobRun) -> bool);

const RULES: &[Rule] = &[
    ("two runs of a job overlap", overlaps),
    ("a period has run again", is_repeated),
    ("a run has begun before its period", is_early),
    ("a run has begun after its period", is_late),
    ("a run has begun late without a cause", is_put_off),
    ("a run has begun after its job was stopped", ignores_the_stop),
    ("a host has repeated failed work without a pause", is_hasty),
    ("the period after this run was missed", is_followed_by_a_gap),
];

/// The first rule that the jobs of a run have broken.
pub(super) fn finding(facts: &Facts<'_>) -> Option<String> {
    let end = facts.pages.end_of_jobs?;

    for work in &facts.pages.works {
        if let Some((rule, _)) = RULES.iter().find(|(_, is_broken)| is_broken(facts, work)) {
            return Some(format!("{rule}: {work:?}"));
        }
    }
    if let Some(skip) = facts.pages.skips.iter().find(|skip| is_made_up(facts, skip)) {
        return Some(format!("a period without a run is called done: {skip:?}"));
    }
    let mut complaints = facts.pages.complaints.iter();
    if let Some(complaint) =
        complaints.find(|complaint| is_calm(facts, complaint.since, complaint.at))
    {
        return Some(format!("{}: at {:?}", complaint.rule, complaint.at));
    }

    let idle = JOBS.iter().find(|job| has_stopped(facts, **job, end))?;
    Some(format!("a job does not run any more: {}", idle.name))
}

fn works_of<'a>(facts: &'a Facts<'_>, job: JobKind) -> impl Iterator<Item = &'a JobRun> {
    facts.pages.works.iter().filter(move |work| work.period.job == job)
}

/// Whether at most single calls have failed in this time, and no earlier fault has left a lease.
fn are_hosts_well(facts: &Facts<'_>, from: Time, to: Time) -> bool {
    !facts.lasting_faults.touch(from.saturating_sub(TTL * 2), to)
}

/// Whether nothing has kept a job from running in this time, not even its own long work.
fn can_run(facts: &Facts<'_>, job: JobKind, from: Time, to: Time) -> bool {
    let blocks = |work: &JobRun| {
        work.length > PERIOD / 2 && work.began <= to && work.began + work.length >= from
    };
    are_hosts_well(facts, from, to) && !works_of(facts, job).any(blocks)
}

fn overlaps(facts: &Facts<'_>, work: &JobRun) -> bool {
    let is_anybody_absent = facts
        .frozen
        .iter()
        .chain(&facts.seen.out_of_reach)
        .any(|absence| absence.touch(Time::ZERO, work.began));
    work.overlaps && (facts.keeps_data(Time::ZERO, work.began) || !is_anybody_absent)
}

fn is_repeated(facts: &Facts<'_>, work: &JobRun) -> bool {
    let mut earlier = facts
        .pages
        .works
        .iter()
        .filter(|other| other.period == work.period && other.began < work.began);
    earlier.any(|first| must_have_a_mark(facts, first, work.began))
}

/// Whether the server must have the mark of this work at that time.
fn must_have_a_mark(facts: &Facts<'_>, work: &JobRun, at: Time) -> bool {
    let Some(settled) = work.settled() else { return false };

    // With `until_done`, the mark is set after the work. Its host outlasts a quarantine only while
    // the period lasts and the job is not stopped, as a call of `once` may be.
    let period_end = work.began + PERIOD.saturating_sub(work.delay);
    let last_try = if work.period.job.has_loop { period_end.max(settled) } else { settled };
    let is_closed = facts.has_quarantine(settled, settled + PROMPTLY)
        && facts.has_quarantine(last_try.saturating_sub(PROMPTLY), last_try + PROMPTLY);
    let is_there = facts.is_in_contact(work.host, settled.saturating_sub(TTL), settled + TTL)
        || are_hosts_well(facts, settled, settled + TTL);
    let is_set = !work.period.job.until_done || (is_there && !is_closed);

    // A host reclaims its mark, or its copy of the mark. A plain key has no room for copies.
    let has_copy = |skip: &SkippedRun| {
        skip.period == work.period
            && !facts.site.plain_keys
            && skip.responded_at < at
            && facts.keeps_data(skip.requested_at, skip.responded_at)
            && facts.is_in_contact(skip.host, skip.requested_at, at)
    };
    let is_kept = facts.keeps_data(work.began, at)
        || facts.is_in_contact(work.host, work.began, at)
        || facts.pages.skips.iter().any(has_copy);
    is_set && is_kept
}

/// The clock of its host may have been set back meanwhile.
fn is_early(facts: &Facts<'_>, work: &JobRun) -> bool {
    work.is_early && are_hosts_well(facts, Time::ZERO, work.began)
}

/// A run that has its mark begins however late that is confirmed.
fn is_late(facts: &Facts<'_>, work: &JobRun) -> bool {
    let marking = work.began.saturating_sub(Duration::from_secs(1));
    match work.period.job.until_done {
        true => work.delay > PERIOD,
        false => {
            work.delay > PERIOD + PROMPTLY && facts.is_in_contact(work.host, marking, work.began)
        }
    }
}

/// The run of the same period that has failed last before this one, and when.
fn last_failure<'a>(facts: &'a Facts<'_>, work: &JobRun) -> Option<(&'a JobRun, Time)> {
    let mut all = facts.pages.works.iter();
    let last = all.rfind(|other| other.period == work.period && other.began < work.began)?;
    Some((last, last.failed?))
}

/// Without a fault, a loop begins at the start of its period, and a host that has not tried yet
/// takes over as soon as a run has failed.
fn is_put_off(facts: &Facts<'_>, work: &JobRun) -> bool {
    let job = work.period.job;
    let earlier = || {
        works_of(facts, job).filter(|other| other.period == work.period && other.began < work.began)
    };
    let waited = match last_failure(facts, work) {
        Some((_, failed)) if earlier().all(|other| other.host != work.host) => {
            // On the clock of this host, the period may have begun after that failure.
            work.began.saturating_sub(failed).min(work.delay)
        }
        None if earlier().next().is_none() => work.delay,
        _ => return false,
    };

    let Some(from) = work.began.checked_sub(PERIOD * 2) else { return false };
    job.has_loop
        && waited > PROMPTLY * 3 / 2
        && !facts.site.plain_keys
        && !facts.faults.touch(from, work.began)
        && can_run(facts, job, from, work.began)
}

fn ignores_the_stop(facts: &Facts<'_>, work: &JobRun) -> bool {
    facts
        .pages
        .end_of_jobs
        .is_some_and(|stop| work.began > stop + PROMPTLY && !facts.faults.touch(stop, work.began))
}

/// The pause is a second with jitter, unless the period ends sooner.
fn is_hasty(facts: &Facts<'_>, work: &JobRun) -> bool {
    last_failure(facts, work).is_some_and(|(last, failed)| {
        work.period.job.has_loop && last.host == work.host && work.began < failed + PROMPTLY * 2 / 5
    })
}

fn is_followed_by_a_gap(facts: &Facts<'_>, work: &JobRun) -> bool {
    let job = work.period.job;
    let settled = || works_of(facts, job).filter(|other| other.settled().is_some());
    let later = settled().filter(|other| other.period.number > work.period.number);

    later.min_by_key(|next| next.period.number).is_some_and(|next| {
        let from = work.began.min(next.began.saturating_sub(PERIOD * 2));
        next.period.number > work.period.number + 1
            && can_run(facts, job, from, next.began + PERIOD)
    })
}

fn has_stopped(facts: &Facts<'_>, job: JobKind, end: Time) -> bool {
    let from = end.saturating_sub(PERIOD * 5 / 2);
    can_run(facts, job, from, end) && works_of(facts, job).all(|work| work.settled() < Some(from))
}

/// Without `until_done`, the author of a mark may fail before it begins, or begin later.
fn is_made_up(facts: &Facts<'_>, skip: &SkippedRun) -> bool {
    let job = skip.period.job;
    let has_run =
        works_of(facts, job).any(|work| work.period == skip.period && work.settled().is_some());
    !has_run && (job.until_done || can_run(facts, job, Time::ZERO, skip.responded_at + PERIOD))
}
