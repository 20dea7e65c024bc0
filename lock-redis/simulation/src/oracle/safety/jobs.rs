//! Checks that a periodic job runs once in each period, on time, and on one host at a time.

use std::time::Duration;

use crate::{
    client_log::Time,
    jobs::{JOBS, JobKind, JobRun, PERIOD, START_DEADLINE, SkippedRun, TTL},
    oracle::facts::Facts,
};

/// A rule's name, and a check that returns whether a run of a job violates it.
type Rule = (&'static str, fn(&Facts<'_>, &JobRun) -> bool);

const RULES: &[Rule] = &[
    ("two runs of a job overlap", overlaps),
    ("a period has run again", is_repeated),
    ("a run has begun before its period", is_early),
    ("a run has begun after its period", is_late),
    ("a run has begun late without a cause", is_delayed),
    ("a run has begun after its job was stopped", ignores_the_stop),
    ("a host has repeated failed work without a pause", skips_backoff),
    ("the period after this run was missed", is_followed_by_a_gap),
];

/// Describes the first violation by any job.
pub(super) fn finding(facts: &Facts<'_>) -> Option<String> {
    let end = facts.log.end_of_jobs?;

    for run in &facts.log.job_runs {
        if let Some((rule, _)) = RULES.iter().find(|(_, is_violated)| is_violated(facts, run)) {
            return Some(format!("{rule}: {run:?}"));
        }
    }

    if let Some(skip) = facts.log.skipped_runs.iter().find(|skip| is_false_skip(facts, skip)) {
        return Some(format!("a period without a run is called done: {skip:?}"));
    }

    let mut job_violations = facts.log.job_violations.iter();
    if let Some(violation) =
        job_violations.find(|violation| facts.is_fault_free(violation.since, violation.at))
    {
        return Some(format!("{}: at {:?}", violation.rule, violation.at));
    }

    let idle = JOBS.iter().find(|job| has_stopped(facts, **job, end))?;
    Some(format!("a job does not run any more: {}", idle.name))
}

fn runs_of<'a>(facts: &'a Facts<'_>, job: JobKind) -> impl Iterator<Item = &'a JobRun> {
    facts.job_runs().filter(move |run| run.period.job == job)
}

/// Whether at most single calls failed in this interval, and no earlier fault has left a lease.
fn are_hosts_healthy(facts: &Facts<'_>, from: Time, to: Time) -> bool {
    !facts.lasting_faults.overlaps(from.saturating_sub(TTL * 2), to)
}

/// Whether nothing kept a job from running in this interval, not even one of its own long runs.
fn can_run(facts: &Facts<'_>, job: JobKind, from: Time, to: Time) -> bool {
    let blocks =
        |run: &JobRun| run.length > PERIOD / 2 && run.began <= to && run.began + run.length >= from;
    are_hosts_healthy(facts, from, to) && !runs_of(facts, job).any(blocks)
}

/// Whether a quarantine that is longer than a period overlaps this interval. Other rules check that
/// it had a cause.
fn has_long_pause(facts: &Facts<'_>, from: Time, to: Time) -> bool {
    facts
        .quarantines_during(from, to)
        .any(|quarantine| quarantine.ends > quarantine.begins + PERIOD)
}

/// Runs may overlap only after both a data loss and the absence of a host.
fn overlaps(facts: &Facts<'_>, run: &JobRun) -> bool {
    let is_anybody_absent = facts
        .frozen
        .iter()
        .chain(&facts.observed.unreachable)
        .any(|absence| absence.overlaps(Time::ZERO, run.began));
    run.overlaps && (facts.keeps_data(Time::ZERO, run.began) || !is_anybody_absent)
}

/// A period must not run again while the mark of an earlier run has to exist.
fn is_repeated(facts: &Facts<'_>, run: &JobRun) -> bool {
    let mut earlier =
        facts.job_runs().filter(|other| other.period == run.period && other.began < run.began);
    earlier.any(|first| must_have_a_mark(facts, first, run.began))
}

/// Whether the server must have the mark of this run at `at`.
fn must_have_a_mark(facts: &Facts<'_>, run: &JobRun, at: Time) -> bool {
    let Some(settled) = run.settled() else { return false };

    // With `until_done`, the mark is set after the run. The host retries through a quarantine only
    // while the period lasts and the job is not stopped, which a call of `once` may be.
    let period_end = run.began + PERIOD.saturating_sub(run.delay);
    let last_attempt = if run.period.job.has_loop { period_end.max(settled) } else { settled };
    let is_closed = facts.has_quarantine(settled, settled + START_DEADLINE)
        && facts.has_quarantine(
            last_attempt.saturating_sub(START_DEADLINE),
            last_attempt + START_DEADLINE,
        );
    let is_host_present = facts.is_in_contact(run.host, settled.saturating_sub(TTL), settled + TTL)
        || are_hosts_healthy(facts, settled, settled + TTL);
    let is_set = !run.period.job.until_done || (is_host_present && !is_closed);

    // A host reclaims its mark, or its copy of the mark. A plain key has no room for copies.
    let has_copy = |skip: &SkippedRun| {
        skip.period == run.period
            && !facts.deployment.plain_keys
            && skip.responded_at < at
            && facts.keeps_data(skip.requested_at, skip.responded_at)
            && facts.is_in_contact(skip.host, skip.requested_at, at)
    };

    let is_kept = facts.keeps_data(run.began, at)
        || facts.is_in_contact(run.host, run.began, at)
        || facts.log.skipped_runs.iter().any(has_copy);
    is_set && is_kept
}

/// A run must not begin before its period, unless a fault may have set its host's clock back.
fn is_early(facts: &Facts<'_>, run: &JobRun) -> bool {
    run.is_early && are_hosts_healthy(facts, Time::ZERO, run.began)
}

/// A run must begin within its period. Once its mark is set, it begins however late the response
/// is.
fn is_late(facts: &Facts<'_>, run: &JobRun) -> bool {
    let marking = run.began.saturating_sub(Duration::from_secs(1));
    match run.period.job.until_done {
        true => run.delay > PERIOD,
        false => {
            run.delay > PERIOD + START_DEADLINE && facts.is_in_contact(run.host, marking, run.began)
        }
    }
}

/// The previous run of the same period and the time of its failure, if it failed.
fn last_failure<'a>(facts: &'a Facts<'_>, run: &JobRun) -> Option<(&'a JobRun, Time)> {
    let mut runs = facts.job_runs();
    let last = runs.rfind(|other| other.period == run.period && other.began < run.began)?;
    Some((last, last.failed?))
}

/// Without a fault or a quarantine, a loop begins at the start of its period, and a host that has
/// not tried yet takes over as soon as a run has failed.
fn is_delayed(facts: &Facts<'_>, run: &JobRun) -> bool {
    let job = run.period.job;
    let earlier = || {
        runs_of(facts, job).filter(|other| other.period == run.period && other.began < run.began)
    };

    let waited = match last_failure(facts, run) {
        Some((_, failed)) if earlier().all(|other| other.host != run.host) => {
            // On the clock of this host, the period may have begun after that failure.
            run.began.saturating_sub(failed).min(run.delay)
        }
        None if earlier().next().is_none() => run.delay,
        _ => return false,
    };

    let Some(from) = run.began.checked_sub(PERIOD * 2) else { return false };
    job.has_loop
        && waited > START_DEADLINE * 3 / 2
        && !facts.deployment.plain_keys
        && !facts.faults.overlaps(from, run.began)
        && !facts.has_quarantine(from, run.began)
        && can_run(facts, job, from, run.began)
}

/// No run may begin after its job has been stopped.
fn ignores_the_stop(facts: &Facts<'_>, run: &JobRun) -> bool {
    facts.log.end_of_jobs.is_some_and(|stop| {
        run.began > stop + START_DEADLINE && !facts.faults.overlaps(stop, run.began)
    })
}

/// A host must back off before it retries: one second with jitter, unless the period ends sooner.
fn skips_backoff(facts: &Facts<'_>, run: &JobRun) -> bool {
    last_failure(facts, run).is_some_and(|(last, failed)| {
        run.period.job.has_loop
            && last.host == run.host
            && run.began < failed + START_DEADLINE * 2 / 5
    })
}

/// No period may be missed while the job can run.
fn is_followed_by_a_gap(facts: &Facts<'_>, run: &JobRun) -> bool {
    let job = run.period.job;
    let settled = || runs_of(facts, job).filter(|other| other.settled().is_some());
    let later = settled().filter(|other| other.period.number > run.period.number);

    later.min_by_key(|next| next.period.number).is_some_and(|next| {
        let from = run.began.min(next.began.saturating_sub(PERIOD * 2));
        next.period.number > run.period.number + 1
            && can_run(facts, job, from, next.began + PERIOD)
            && !has_long_pause(facts, from, next.began)
    })
}

/// Whether a job has not run in its last periods, although it could have.
fn has_stopped(facts: &Facts<'_>, job: JobKind, end: Time) -> bool {
    let from = end.saturating_sub(PERIOD * 5 / 2);
    can_run(facts, job, from, end)
        && !has_long_pause(facts, from, end)
        && runs_of(facts, job).all(|run| run.settled() < Some(from))
}

/// `DoneElsewhere` requires a run. Without `until_done`, a host that has set the mark may still
/// fail or be delayed before it begins.
fn is_false_skip(facts: &Facts<'_>, skip: &SkippedRun) -> bool {
    let job = skip.period.job;
    let has_run =
        runs_of(facts, job).any(|run| run.period == skip.period && run.settled().is_some());
    !has_run && (job.until_done || can_run(facts, job, Time::ZERO, skip.responded_at + PERIOD))
}
