//! Stores a job's recent periods on the key `NAME:job-record`. All instants are durations since the
//! Unix epoch.
//!
//! A [mark](super::mark) is found only by a host that asks for the same start at about the same
//! time. The record also informs a host with another schedule, or with a clock that is far behind.
//! Each entry is a read lease whose label holds the data, so a backend without read locks has no
//! record.
//!
//! A new loop begins with the current period, so a deployment with another schedule would repeat
//! the run that the old hosts have just made. That run stands for the period instead. It never
//! stands for a later period, or for one whose own run has begun.

use std::{fmt, time::Duration};

use super::{
    calendar::Period,
    label::{Entry, Event, RECORD_LABEL},
    mark::{Found, Mark, expect_stored},
    settings::{MAX_PERIOD, Settings},
};
use crate::Result;

/// A recorded run that can stand for a period without a mark.
#[derive(Clone, Copy)]
pub(super) struct Cover {
    run: Entry,
    reason: Reason,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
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

/// The record, from the view of one period. Entries are added to it only under the job's lock.
pub(super) struct Record {
    job: Settings,
    period: Period,
    /// Whether the period had begun when this host's loop did.
    predates_loop: bool,
    storage: Mark,
    /// The entries as they were last read.
    entries: Vec<Entry>,
}

impl Record {
    /// `None` if the backend can't store a record.
    pub(super) fn new(
        job: &Settings,
        period: Period,
        loop_start: Duration,
    ) -> Result<Option<Self>> {
        let storage = Mark::new(&job.locker, &job.name, RECORD_LABEL)?;
        Ok(storage.is_shared().then(|| Self {
            job: job.clone(),
            period,
            predates_loop: period.start < loop_start,
            storage,
            entries: Vec::new(),
        }))
    }

    /// Returns a run that stands for this period. A run of another schedule must have reached the
    /// event `done`, and is then kept in the record for the hosts that start later in the period.
    pub(super) async fn find_cover(&mut self, done: Event) -> Result<Option<Cover>> {
        let leases = self.storage.leases().await?;
        self.entries =
            leases.iter().filter_map(|lease| Entry::parse(lease.holder.label()?)).collect();

        let cover = self
            .entries
            .iter()
            .filter_map(|&run| Some(Cover { run, reason: self.reason_to_skip(&run, done)? }))
            .max_by_key(|cover| (cover.reason == Reason::OtherClock, cover.run.event));

        // The entry of a shorter period would expire too early. A mark can't replace it, since that
        // would also stop a host which has waited for this start.
        if let Some(Cover { run, reason: Reason::OtherSchedule }) = cover {
            let left = self.period.end.saturating_sub(self.job.wall_time());
            self.expect_stored(self.storage.set(&run.label(), left.min(MAX_PERIOD)).await?)?;
        }
        Ok(cover)
    }

    /// Whether a run of another schedule may stand for this period, for a host that starts in it.
    pub(super) fn has_substitute(&self) -> bool {
        self.entries.iter().any(|run| self.is_substitute(run))
    }

    /// Records this period's run, which continues the series of the period before it.
    pub(super) async fn add_run(&self, event: Event) -> Result<()> {
        let Period { start, next_start, .. } = self.period;
        let series =
            self.entries.iter().filter(|run| run.next_start == start || run.start == start);
        let since = series.map(|run| run.since).min().unwrap_or(start);
        let entry = Entry { event, start, next_start, since };

        // The entry stays through the next period, so that a late run can continue its series.
        let hold = next_start.saturating_sub(self.job.wall_time()) + entry.interval();
        self.expect_stored(self.storage.store(&entry.label(), hold.min(MAX_PERIOD)).await?)
    }

    fn reason_to_skip(&self, run: &Entry, done: Event) -> Option<Reason> {
        let Period { start, next_start, .. } = self.period;

        // A later start alone proves nothing, because its host's clock may be ahead.
        if next_start <= run.start {
            return (run.since <= start).then_some(Reason::OtherClock);
        }

        let stands_for_period = if run.start == start {
            // The mark decides, since an operator may have revoked it. But that of a schedule with
            // a shorter period expires before this period is over.
            (run.next_start..next_start).contains(&self.job.wall_time())
        } else {
            self.predates_loop && self.is_substitute(run)
        };
        (stands_for_period && run.event >= done).then_some(Reason::OtherSchedule)
    }

    /// Whether the run is of another schedule and close to this period, whose own has not begun.
    fn is_substitute(&self, run: &Entry) -> bool {
        let Period { start, next_start, .. } = self.period;
        let is_close = start <= run.start + run.interval().min(next_start - start) / 2;
        let is_own_run = |entry: &Entry| entry.start == start && entry.next_start == next_start;
        is_close && !self.is_own_start(run.start) && !self.entries.iter().any(is_own_run)
    }

    fn is_own_start(&self, instant: Duration) -> bool {
        self.job.period_from(instant).is_ok_and(|period| period.start == instant)
    }

    fn expect_stored(&self, found: Found) -> Result<()> {
        expect_stored(found).map_err(|error| error.with_key(self.storage.key()))
    }
}
