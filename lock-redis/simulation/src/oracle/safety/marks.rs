//! Checks the marks by which jobs record on the server that a period has run.
//!
//! Most wrong marks would cause a missed or repeated run only after another crash, so these rules
//! inspect the marks themselves.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use leasehold_testkit::__internal::{Bytes, StoredLease};

use crate::{
    client_log::Time,
    jobs::{JobRun, Period, TTL},
    oracle::{facts::Facts, monitor::Inspection, observations::Mark},
    theme::Theme,
};

/// How long a waiting host may take to copy a mark that is set early in its period.
const COPY_DEADLINE: Duration = Duration::from_secs(4);

impl Inspection<'_> {
    /// Records the marks among the keys that a command has written.
    pub(in crate::oracle) fn record_marks(
        &mut self,
        server: usize,
        client: u32,
        written: &BTreeSet<Bytes>,
    ) {
        if self.deployment.theme != Theme::Jobs {
            return;
        }

        let keys = written
            .iter()
            .filter_map(|name| str::from_utf8(name).ok()?.strip_prefix("lh:{")?.split('}').next());

        for key in keys.collect::<BTreeSet<_>>() {
            let Some(period) = Period::of_mark(key) else { continue };
            let leases = self.view.leases(server, format!("lh:{{{key}}}").as_bytes());
            self.record_unreleased(key, &leases);

            for lease in leases.iter().filter(|lease| lease.holder.starts_with("job-mark")) {
                let marks = &mut self.state.observed.marks;
                let released = lease.is_released.then_some(self.now);
                let token = lease.token;

                match marks.iter_mut().rfind(|mark| mark.period == period && mark.token == token) {
                    Some(known) => known.released = known.released.or(released),
                    None => {
                        let label = lease.holder.split('\t').next().unwrap_or_default().to_owned();
                        let ttl =
                            Duration::from_micros(lease.expires - self.view.wall_time(server));
                        marks.push(Mark {
                            period,
                            token,
                            label,
                            client,
                            set: self.now,
                            ttl,
                            released,
                        });
                    }
                }
            }
        }
    }

    /// Tracks how long each lease on the key of a mark stays unreleased.
    fn record_unreleased(&mut self, key: &str, leases: &[StoredLease<'_>]) {
        let unreleased = &mut self.state.observed.unreleased;
        for lease in leases.iter().filter(|lease| !lease.is_released) {
            unreleased.entry((key.to_owned(), lease.token)).or_insert(self.now..Time::MAX);
        }

        let on_this_key = unreleased.iter_mut().filter(|((mark_key, _), _)| mark_key == key);
        for ((_, token), span) in on_this_key {
            if leases.iter().all(|lease| lease.is_released || lease.token != *token) {
                span.end = span.end.min(self.now);
            }
        }
    }
}

/// Describes the first violation by any mark. Marks on plain keys are not checked.
pub(super) fn finding(facts: &Facts<'_>) -> Option<String> {
    if facts.deployment.plain_keys {
        return None;
    }
    if let Some(mark) = facts.observed.marks.iter().find(|mark| is_premature(facts, mark)) {
        return Some(format!("a period was marked too early: {mark:?}"));
    }

    let outlasts_its_ttl = |mark: &&Mark| mark.ttl > TTL && facts.keeps_data(Time::ZERO, mark.set);
    if let Some(mark) = facts.observed.marks.iter().find(outlasts_its_ttl) {
        return Some(format!("the mark of a crashed host would stay too long: {mark:?}"));
    }

    if let Some(left) = facts.observed.unreleased.iter().find(|(_, span)| has_expired(facts, span))
    {
        return Some(format!("a check or a mark was not released: {left:?}"));
    }

    if let Some(run) = facts.job_runs().find(|run| is_unmarked(facts, run)) {
        return Some(format!("a success was not marked: {run:?}"));
    }

    let job_runs = || facts.job_runs().filter(|run| !run.period.job.until_done);
    if let Some(run) =
        job_runs().find(|run| !has_mark(facts, run.period, run.host.client, run.began))
    {
        return Some(format!("a run has begun without a lasting mark of its host: {run:?}"));
    }

    let run = job_runs().find(|run| lacks_a_copy(facts, run))?;
    Some(format!("a host has not copied the mark of a run: {run:?}"))
}

fn marks_of<'a>(facts: &'a Facts<'_>, period: Period) -> impl Iterator<Item = &'a Mark> {
    facts.observed.marks.iter().filter(move |mark| mark.period == period)
}

/// Whether the mark had been released by this time, so that it outlasts its TTL.
fn is_durable_by(mark: &Mark, at: Time) -> bool {
    mark.released.is_some_and(|released| released <= at)
}

fn has_mark(facts: &Facts<'_>, period: Period, client: u32, at: Time) -> bool {
    marks_of(facts, period).any(|mark| mark.client == client && is_durable_by(mark, at))
}

/// With `until_done`, a mark requires a successful run. Otherwise a copy requires a durable
/// original, since only then has the run begun.
fn is_premature(facts: &Facts<'_>, mark: &Mark) -> bool {
    if mark.period.job.until_done {
        let mut job_runs = facts.job_runs().filter(|run| run.period == mark.period);
        return !job_runs.any(|run| run.succeeded.is_some_and(|at| at <= mark.set));
    }

    let earlier = || marks_of(facts, mark.period).filter(|other| other.set < mark.set);
    let is_copy = earlier().any(|other| other.label == mark.label && other.client != mark.client);
    is_copy && !earlier().any(|other| is_durable_by(other, mark.set))
}

/// Whether a lease that was unreleased during `span` blocked all hosts for its whole TTL, although
/// at most single calls had failed.
fn has_expired(facts: &Facts<'_>, span: &Range<Time>) -> bool {
    let due = span.start + TTL;
    span.end >= due
        && Some(due) < facts.log.end_of_jobs
        && !facts.lasting_faults.overlaps(Time::ZERO, due)
}

/// A successful run must soon have a durable mark.
fn is_unmarked(facts: &Facts<'_>, run: &JobRun) -> bool {
    run.succeeded.is_some_and(|at| {
        let due = at + COPY_DEADLINE;
        !facts.lasting_faults.overlaps(Time::ZERO, due)
            && !marks_of(facts, run.period).any(|mark| is_durable_by(mark, due))
    })
}

/// Every host must copy the mark promptly, even while the run is still in progress.
fn lacks_a_copy(facts: &Facts<'_>, run: &JobRun) -> bool {
    let due = run.began + COPY_DEADLINE;
    // A host whose clock is behind may still be working on the period before.
    let is_overtaken = |other: &JobRun| {
        other.period.job == run.period.job
            && other.period.number < run.period.number
            && other.began > run.began
    };

    let applies = run.period.job.has_loop
        && !facts.job_runs().any(is_overtaken)
        && run.delay < Duration::from_secs(1)
        && Some(due) < facts.log.end_of_jobs
        && !facts.faults.overlaps(Time::ZERO, due);
    applies
        && (1..=facts.deployment.clients).any(|client| !has_mark(facts, run.period, client, due))
}
