//! A job's validated settings, with access to its clock and its stop signal.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use super::{
    calendar::{Calendar, Period},
    custom::{CustomCalendar, NextStart},
    work::OnPanic,
};
use crate::{
    Capability, Effect, Error, ErrorKind, LockKey, Locker, Result, observe::job::Progress,
};

/// A mark outlasts its period, and a minimum hold is 30 days at most.
pub(super) const MAX_PERIOD: Duration = Duration::from_secs(29 * 86_400);

/// No wait is longer, so that a step of the wall clock or a lost request is noticed.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) locker: Locker,
    pub(super) name: LockKey,
    pub(super) period: Duration,
    calendar: Calendar,
    pub(super) until_done: bool,
    pub(super) on_panic: OnPanic,
    pub(super) family: Option<&'static str>,
    pub(super) stop: CancellationToken,
}

impl Settings {
    pub(super) fn new(locker: Locker, name: Result<LockKey>, period: Duration) -> Result<Self> {
        let name = name?;

        let invalid = |bound| Err(invalid_time("period", period, bound).with_key(&name));
        if period > MAX_PERIOD {
            return invalid(
                "at most 29 days (for a monthly job, use `calendar` with a period of one day)",
            );
        }
        if period.is_zero() || period.subsec_nanos() > 0 {
            return invalid("a whole number of seconds, and at least 1s");
        }

        if !locker.capabilities().has(Capability::MinHold) {
            let message = "a job needs minimum holds, which this backend does not have";
            return Err(Error::unsupported(message).with_key(&name));
        }

        Ok(Self {
            locker,
            name,
            period,
            calendar: Calendar::Regular { offset: Duration::ZERO },
            until_done: false,
            on_panic: OnPanic::Unwind,
            family: None,
            stop: CancellationToken::new(),
        })
    }

    /// Clones the settings for `run` or `once`, and tells a simulator if they are invalid.
    pub(super) fn for_call(settings: &Result<Self>, locker: &Locker) -> Result<Self> {
        if let Err(error) = settings {
            locker.runtime().notify_simulator(|sim| sim.note_error(error.key(), error));
        }
        settings.clone()
    }

    pub(super) fn with_offset(self, offset: Duration) -> Result<Self> {
        if matches!(self.calendar, Calendar::Custom(_)) {
            return Err(self.offset_with_calendar_error(offset));
        }
        if offset >= self.period || offset.subsec_nanos() > 0 {
            let bound = format!("a whole number of seconds below the period of {:?}", self.period);
            return Err(invalid_time("offset", offset, &bound).with_key(&self.name));
        }
        Ok(Self { calendar: Calendar::Regular { offset }, ..self })
    }

    pub(super) fn with_calendar(self, next_start: Box<NextStart>) -> Result<Self> {
        match self.calendar {
            Calendar::Regular { offset } if !offset.is_zero() => {
                Err(self.offset_with_calendar_error(offset))
            }
            _ => {
                let custom = CustomCalendar::new(self.name.clone(), next_start);
                Ok(Self { calendar: Calendar::Custom(Arc::new(custom)), ..self })
            }
        }
    }

    fn offset_with_calendar_error(&self, offset: Duration) -> Error {
        invalid_time("offset", offset, "unset for a job with a calendar").with_key(&self.name)
    }

    /// The period that contains this time since 1970, or else the first one after it.
    pub(super) fn period_from(&self, instant: Duration) -> Result<Period> {
        self.calendar
            .period_from(instant, self.period)
            .map_err(|error| error.with_key(&self.name))
            .inspect_err(|error| self.note_error(error))
    }

    pub(super) const fn progress(&self, period: Period) -> Progress {
        Progress { family: self.family, start: period.start, next_start: period.next_start }
    }

    pub(super) fn note_period(&self, interval: Duration, id: Option<&str>) {
        let runtime = self.locker.runtime();
        runtime.notify_simulator(|sim| sim.note_period(&self.name, self.period, interval, id));
    }

    pub(super) fn note_work(&self) {
        self.locker.runtime().notify_simulator(|sim| sim.note_work(&self.name));
    }

    pub(super) fn note_success(&self) {
        self.locker.runtime().notify_simulator(|sim| sim.note_success(&self.name));
    }

    pub(super) fn note_error(&self, error: &Error) {
        self.locker.runtime().notify_simulator(|sim| sim.note_error(Some(&self.name), error));
    }

    /// The time since 1970.
    pub(super) fn wall_time(&self) -> Duration {
        self.locker.runtime().clock().system_time().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stop.is_cancelled() || self.locker.is_closing()
    }

    /// Ready once the job is stopped or its locker is being shut down.
    pub(super) fn stopped(&self) -> BoxFuture<'static, Error> {
        let job = self.clone();
        Box::pin(async move {
            let message = match job.stop.run_until_cancelled(job.locker.closing()).await {
                Some(()) => "the locker was shut down",
                None => "the job was stopped",
            };
            Error::new(ErrorKind::Closed, Effect::None, message).with_key(&job.name)
        })
    }

    /// Sleeps, but not beyond a stop.
    pub(super) async fn sleep_unless_stopped(&self, time: Duration) {
        futures::future::select(self.stopped(), self.locker.runtime().sleep(time)).await;
    }
}

fn invalid_time(field: &'static str, value: Duration, bound: &str) -> Error {
    Error::invalid(field, format_args!("{value:?}"), bound)
}
