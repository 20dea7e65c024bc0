//! The rules for the marks of jobs, as the servers have them. Most wrong marks would do harm only
//! after a further crash.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use leasehold_testkit::__internal::{Bytes, StoredLease};

use super::{assumption::Facts, events::Mark, watcher::Look};
use crate::{
    book::Time,
    jobs::{JobRun, Period, TTL},
    theme::Theme,
};

/// How long a waiting host may take to copy a mark that is set early in its period.
const TO_COPY: Duration = Duration::from_secs(4);

impl Look<'_> {
    pub(super) fn note_marks(&mut self, server: usize, client: u32, written: &BTreeSet<Bytes>) {
        if self.site.theme != Theme::Jobs {
            return;
        }
        let keys = written
            .iter()
            .filter_map(|name| str::from_utf8(name).ok()?.strip_prefix("lh:{")?.split('}').next());

        for key in keys.collect::<BTreeSet<_>>() {
            let Some(period) = Period::of_mark(key) else { continue };
            let leases = self.view.leases(server, format!("lh:{{{key}}}").as_bytes());
            self.note_unreleased(key, &leases);
            for lease in leases.iter().filter(|lease| lease.holder.starts_with("job-mark")) {
                let marks = &mut self.state.seen.marks;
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

    fn note_unreleased(&mut self, key: &str, leases: &[StoredLease<'_>]) {
        for lease in leases.iter().filter(|lease| !lease.is_released) {
            self.state
                .seen
                .unreleased
                .entry((key.to_owned(), lease.token))
                .or_insert(self.now..Time::MAX);
        }
        for ((_, token), span) in
            self.state.seen.unreleased.iter_mut().filter(|((of, _), _)| of == key)
        {
            if leases.iter().all(|lease| lease.is_released || lease.token != *token) {
                span.end = span.end.min(self.now);
            }
        }
    }
}

/// The first rule that the marks of a run have broken. Those on plain keys are not read.
pub(super) fn finding(facts: &Facts<'_>) -> Option<String> {
    if facts.site.plain_keys {
        return None;
    }
    if let Some(mark) = facts.seen.marks.iter().find(|mark| is_premature(facts, mark)) {
        return Some(format!("a period was marked too early: {mark:?}"));
    }

    let outlasts_its_ttl = |mark: &&Mark| mark.ttl > TTL && facts.keeps_data(Time::ZERO, mark.set);
    if let Some(mark) = facts.seen.marks.iter().find(outlasts_its_ttl) {
        return Some(format!("the mark of a crashed host would stay too long: {mark:?}"));
    }
    if let Some(left) = facts.seen.unreleased.iter().find(|(_, span)| has_run_out(facts, span)) {
        return Some(format!("a check or a mark was not released: {left:?}"));
    }
    if let Some(work) = facts.pages.works.iter().find(|work| is_unmarked(facts, work)) {
        return Some(format!("a success was not marked: {work:?}"));
    }

    let works = || facts.pages.works.iter().filter(|work| !work.period.job.until_done);
    if let Some(work) = works().find(|work| !has_mark(facts, work.period, work.host.0, work.began))
    {
        return Some(format!("a run has begun without a lasting mark of its host: {work:?}"));
    }
    let work = works().find(|work| lacks_a_copy(facts, work))?;
    Some(format!("a host has not copied the mark of a run: {work:?}"))
}

fn marks_of<'a>(facts: &'a Facts<'_>, period: Period) -> impl Iterator<Item = &'a Mark> {
    facts.seen.marks.iter().filter(move |mark| mark.period == period)
}

fn lasts_by(mark: &Mark, at: Time) -> bool {
    mark.released.is_some_and(|released| released <= at)
}

fn has_mark(facts: &Facts<'_>, period: Period, client: u32, at: Time) -> bool {
    marks_of(facts, period).any(|mark| mark.client == client && lasts_by(mark, at))
}

/// With `until_done`, a mark needs a success. Otherwise a copy needs an original that lasts, since
/// only then has its author begun.
fn is_premature(facts: &Facts<'_>, mark: &Mark) -> bool {
    if mark.period.job.until_done {
        let mut works = facts.pages.works.iter().filter(|work| work.period == mark.period);
        return !works.any(|work| work.succeeded.is_some_and(|at| at <= mark.set));
    }

    let earlier = || marks_of(facts, mark.period).filter(|other| other.set < mark.set);
    let is_copy = earlier().any(|other| other.label == mark.label && other.client != mark.client);
    is_copy && !earlier().any(|other| lasts_by(other, mark.set))
}

/// Whether a lease that was there in this time has blocked all hosts for its whole ttl, although at
/// most single calls have failed.
fn has_run_out(facts: &Facts<'_>, span: &Range<Time>) -> bool {
    let due = span.start + TTL;
    span.end >= due
        && Some(due) < facts.pages.end_of_jobs
        && !facts.lasting_faults.touch(Time::ZERO, due)
}

fn is_unmarked(facts: &Facts<'_>, work: &JobRun) -> bool {
    work.succeeded.is_some_and(|at| {
        let due = at + TO_COPY;
        !facts.lasting_faults.touch(Time::ZERO, due)
            && !marks_of(facts, work.period).any(|mark| lasts_by(mark, due))
    })
}

/// The copies must be there even while the run goes on.
fn lacks_a_copy(facts: &Facts<'_>, work: &JobRun) -> bool {
    let due = work.began + TO_COPY;
    // A host whose clock is behind may still be working on the period before.
    let is_overtaken = |other: &JobRun| {
        other.period.job == work.period.job
            && other.period.number < work.period.number
            && other.began > work.began
    };

    let is_due = work.period.job.has_loop
        && !facts.pages.works.iter().any(is_overtaken)
        && work.delay < Duration::from_secs(1)
        && Some(due) < facts.pages.end_of_jobs
        && !facts.faults.touch(Time::ZERO, due);
    is_due && (1..=facts.site.clients).any(|client| !has_mark(facts, work.period, client, due))
}
