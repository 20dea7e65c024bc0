//! Stores a job's recent periods on the key `NAME:job-record`. All instants are durations since the
//! Unix epoch.
//!
//! A [mark](super::mark) is found only by a host that asks for the same start at about the same
//! time. The record also informs a host with another schedule, or with a clock that is far behind.
//! Each entry is a read lease whose label holds the data, so a backend without read locks has no
//! record.

use std::{fmt, time::Duration};

use super::{
    calendar::Period,
    label::{Entry, Event, RECORD_LABEL},
    mark::{Found, Mark},
    settings::{MAX_PERIOD, Settings},
};
use crate::{LockKey, Result};

/// For how long a schedule yields to another one. After that both run, since they are more likely
/// to be two jobs than the two sides of a deployment.
const MAX_TRANSITION: Duration = Duration::from_hours(7 * 24);

/// A recorded run that can stand for a period without a mark.
#[derive(Clone, Copy)]
pub(super) struct Cover {
    run: Entry,
    pub(super) reason: Reason,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// A host whose clock is ahead of this one's has run the period.
    OtherClock,
    OtherSchedule,
}

impl Cover {
    pub(super) fn has_succeeded(&self) -> bool {
        self.run.event == Event::Succeeded
    }
}

impl fmt::Display for Cover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = self.run.start.as_secs();
        match self.reason {
            Reason::OtherClock => write!(
                f,
                "the clocks differ: another host has run this period, and reached the start {start}"
            ),
            Reason::OtherSchedule => {
                write!(f, "another schedule of this job has had a run for the start {start}")
            }
        }
    }
}

/// The record, from the view of one period. It is used only under the job's lock.
pub(super) struct Record {
    job: Settings,
    period: Period,
    storage: Mark,
    /// The entries as they were last read.
    entries: Vec<Entry>,
}

impl Record {
    /// `None` if the backend can't store a record.
    pub(super) fn new(job: &Settings, period: Period) -> Result<Option<Self>> {
        let storage = Mark::new(&job.locker, &job.name, RECORD_LABEL)?;
        Ok(storage.is_shared().then(|| Self { job: job.clone(), period, storage, entries: vec![] }))
    }

    pub(super) const fn key(&self) -> &LockKey {
        self.storage.key()
    }

    /// Reads the record, and returns a run that can stand for this period.
    pub(super) async fn find_cover(&mut self) -> Result<Option<Cover>> {
        let leases = self.storage.leases().await?;
        self.entries =
            leases.iter().filter_map(|lease| Entry::parse(lease.holder.label()?)).collect();

        let runs = self.entries.iter().filter(|entry| entry.event.is_run());
        let covers =
            runs.filter_map(|&run| Some(Cover { run, reason: self.reason_to_skip(&run)? }));
        Ok(covers.max_by_key(|cover| (cover.reason == Reason::OtherClock, cover.has_succeeded())))
    }

    fn reason_to_skip(&self, run: &Entry) -> Option<Reason> {
        let Period { start, next_start, .. } = self.period;

        // A later start alone proves nothing, because its host's clock may be ahead.
        if next_start <= run.start {
            return (run.since <= start).then_some(Reason::OtherClock);
        }

        let is_close = start <= run.start + run.interval().min(next_start - start) / 2;
        let counts = run.event == Event::Succeeded || !self.job.until_done;
        (is_close && counts && !self.is_left_to_mark(run)).then_some(Reason::OtherSchedule)
    }

    /// Whether the run's start is one of this schedule, so that only its mark counts. An operator
    /// may have revoked that mark.
    fn is_left_to_mark(&self, run: &Entry) -> bool {
        let Period { start, next_start, .. } = self.period;

        // The mark of a schedule with a shorter period expires before this period is over.
        if run.start == start {
            return !(run.next_start..next_start).contains(&self.job.wall_time());
        }
        self.job.period_from(run.start).is_ok_and(|period| period.start == run.start)
    }

    /// Whether to skip the period. Another schedule may not keep this one from its runs for good.
    pub(super) fn yields_to(&self, cover: &Cover) -> bool {
        match cover.reason {
            // Whichever clock is right, this very period has had its run.
            Reason::OtherClock => true,
            // The time that has passed does not count, since the other schedule may be long gone.
            Reason::OtherSchedule => {
                let since = self.entry(Event::Overlapped).since;
                cover.run.start.saturating_sub(since) <= MAX_TRANSITION
            }
        }
    }

    /// Adds an entry for this period. `Nothing` means that it is stored.
    pub(super) async fn add(&self, event: Event) -> Result<Found> {
        let entry = self.entry(event);

        // The entry stays through the next period, so that a late run can continue its series.
        let hold = entry.next_start.saturating_sub(self.job.wall_time()) + entry.interval();
        self.storage.store(&entry.label(), hold.min(MAX_PERIOD)).await
    }

    /// The entry for this period, which continues the series of the period before it.
    fn entry(&self, event: Event) -> Entry {
        let Period { start, next_start, .. } = self.period;
        let series = self.entries.iter().filter(|other| {
            other.event.is_run() == event.is_run()
                && (other.next_start == start || other.start == start)
        });

        let first = if event.is_run() { start } else { self.job.wall_time() };
        let since = series.map(|other| other.since).min().unwrap_or(first);
        Entry { event, start, next_start, since }
    }
}
