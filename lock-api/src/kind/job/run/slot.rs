//! One period of a job, as both modes see it: its time, its mark, its record and its reports.

use std::{fmt::Display, pin::pin, time::Duration};

use super::Decision;
use crate::{
    Backoff, Contention, Effect, Error, ErrorKind, LockKey, Result, Timestamp,
    kind::job::{
        calendar::Period,
        label::Event,
        mark::{Found, Mark},
        record::{Cover, Record},
        settings::{MAX_PERIOD, Settings},
    },
    locker::unless,
    observe::{self, job::Progress},
};

pub(super) struct Slot {
    pub(super) job: Settings,
    pub(super) id: String,
    pub(super) mark: Mark,
    pub(super) progress: Progress,
    /// `None` for a run of `once`, and on a backend that can't store a record.
    record: Option<Record>,
    /// The end of the period, as a time since 1970.
    end: Duration,
    /// The same on the runtime's clock, in case the wall clock is set back.
    deadline: Timestamp,
    /// The time between the end of the period and the next start.
    gap: Duration,
}

impl Slot {
    pub(super) fn scheduled(job: Settings, period: Period, loop_start: Duration) -> Result<Self> {
        let progress = job.progress(period);
        progress.pending();

        let slot = Self::new(job, &period.id(), period.end)?;
        let record = Record::new(&slot.job, period, loop_start)?;
        Ok(Self { progress, record, gap: period.next_start - period.end, ..slot })
    }

    pub(super) fn from_now(job: Settings, id: &str) -> Result<Self> {
        if id.is_empty() {
            let error = Error::invalid("id", id, "at least 1 byte");
            job.note_error(&error);
            return Err(error);
        }

        let end = job.wall_time() + job.period;
        Self::new(job, id, end)
    }

    fn new(job: Settings, id: &str, end: Duration) -> Result<Self> {
        job.note_period(job.period, Some(id));

        let mark =
            Mark::new(&job.locker, &job.name, id).inspect_err(|error| job.note_error(error))?;
        let deadline = job.locker.runtime().now() + end.saturating_sub(job.wall_time());
        Ok(Self {
            job,
            id: id.to_owned(),
            mark,
            progress: Progress::default(),
            record: None,
            end,
            deadline,
            gap: Duration::ZERO,
        })
    }

    /// For how much longer the run may begin.
    pub(super) fn time_left(&self) -> Duration {
        let by_wall_clock = self.end.saturating_sub(self.job.wall_time());
        by_wall_clock.min(self.deadline.since(self.job.locker.runtime().now()))
    }

    pub(super) fn is_over(&self) -> bool {
        self.time_left().is_zero()
    }

    /// Fails if the server's responses have taken so long that the run may no longer begin.
    pub(super) fn ensure_in_time(&self) -> Result<()> {
        if self.is_over() {
            return Err(unavailable("the period was over when the server had answered"));
        }
        Ok(())
    }

    /// Backs off after this many `retries`, but not beyond the end of the period or a stop.
    pub(super) async fn back_off(&self, backoff: Backoff, retries: u32) {
        let delay = backoff.delay(retries, self.job.locker.runtime().entropy());
        self.job.sleep_unless_stopped(delay.min(self.time_left())).await;
    }

    /// Looks for the mark, unless the job is stopped first.
    pub(super) async fn check_mark(&self) -> Result<Found> {
        unless(self.job.stopped(), pin!(self.mark.check())).await?
    }

    /// The label of a lasting mark, if a check finds one.
    pub(super) async fn lasting_mark(&self) -> Option<String> {
        match self.check_mark().await {
            Ok(Found::Mark { label, is_lasting: true }) => Some(label),
            _ => None,
        }
    }

    /// The mark stays until the next start, from when the record shows that this period has run.
    pub(super) async fn set_mark(&self, label: &str) -> Result<Found> {
        self.mark.set(label, (self.time_left() + self.gap).min(MAX_PERIOD)).await
    }

    /// A server that loses its data gets the mark back from any host that has a copy.
    pub(super) async fn copy_mark(&self, label: &str) {
        if self.mark.is_shared() {
            let _best_effort = unless(self.job.stopped(), pin!(self.set_mark(label))).await;
        }
    }

    /// The decision if an ordinary lock is on the mark's key.
    pub(super) fn mark_is_taken(&self, by: Contention) -> Decision {
        Decision::Blocked { by, taken_key: Some(self.mark.key().clone()) }
    }

    /// As [`Record::find_cover`], unless the job is stopped first.
    pub(super) async fn find_cover(&mut self, done: Event) -> Result<Option<Cover>> {
        let Some(record) = &mut self.record else { return Ok(None) };
        unless(self.job.stopped(), pin!(record.find_cover(done))).await?
    }

    /// As [`Record::has_substitute`].
    pub(super) fn has_substitute(&self) -> bool {
        self.record.as_ref().is_some_and(Record::has_substitute)
    }

    pub(super) async fn add_to_record(&self, event: Event) -> Result<()> {
        let Some(record) = &self.record else { return Ok(()) };
        record.add_run(event).await
    }

    pub(super) fn report_success(&self) {
        observe::job::completed(&self.job.name, &self.id);
        self.progress.succeeded();
        self.job.note_success();
    }

    pub(super) fn report_skipped(&self, cover: &Cover) {
        observe::job::skipped(&self.job.name, &self.id, cover);
        if cover.has_succeeded() {
            self.progress.succeeded();
        } else {
            self.progress.begun_elsewhere();
        }
    }

    pub(super) fn report_blocked(&self, by: &Contention, taken_key: Option<&LockKey>) {
        let cause = match taken_key {
            Some(key) => format!(
                "it was blocked by an ordinary lock on its key `{key}`. Rename the job or the \
                 lock, {by}"
            ),
            None => format!("it was blocked, {by}"),
        };
        self.report_missed(&cause);
    }

    pub(super) fn report_missed(&self, cause: &dyn Display) {
        observe::job::missed(&self.job.name, &self.id, cause);
    }
}

/// An error after which the host tries again, for as long as the period lasts.
pub(super) fn unavailable(message: &'static str) -> Error {
    Error::new(ErrorKind::Unavailable, Effect::None, message)
}
