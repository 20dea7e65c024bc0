//! Finds periods with the user's calendar function. All instants are durations since the Unix
//! epoch.
//!
//! Around a daylight saving change, many such functions return a past instant, `None`, or a start
//! that they later contradict. Such a result is discarded if the function works again afterwards.
//! The end of a period depends only on its start, so hosts that discard different results still
//! agree on how long its mark must last.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use super::calendar::Period;
use crate::{Error, LockKey, Result, observe};

const SECOND: Duration = Duration::from_secs(1);

/// After an unusable result, the function is called for 1 s later, 2 s, 4 s and so on. This many
/// doublings cover a year, and thus both daylight saving changes.
const LOOKAHEAD_DOUBLINGS: u32 = 25;

/// How many consecutive starts show that a function works.
const STARTS_AS_EVIDENCE: usize = 3;

/// How many results that skip a start are tolerated in the search for one period.
const MAX_SKIPPING_RESULTS: usize = 8;

/// Unusable results that are closer together than this share one warning.
const WARNING_INTERVAL: Duration = Duration::from_hours(1);

/// The rule that a function breaks if two of its results contradict each other.
const CONSISTENT: &str = "whose starts don't depend on when it is asked";

/// The user's function from an instant to the first start after it.
pub(super) type NextStart = dyn Fn(SystemTime) -> Option<SystemTime> + Send + Sync;

pub(super) struct CustomCalendar {
    job: LockKey,
    function: Box<NextStart>,
    /// Results for arguments before this Unix time are covered by an earlier warning.
    warned_until: AtomicU64,
}

impl CustomCalendar {
    pub(super) fn new(job: LockKey, function: Box<NextStart>) -> Self {
        Self { job, function, warned_until: AtomicU64::new(0) }
    }

    /// Returns the period that contains `instant`, or else the first one after it.
    pub(super) fn period_from(&self, instant: Duration, length: Duration) -> Result<Period> {
        let instant = whole_seconds(instant);
        let too_early = instant.saturating_sub(length);
        let mut first = self.usable_start_after(too_early)?.ok_or_else(|| no_start(too_early))?;

        let mut skipping_results = 0;
        loop {
            let start = self.last_start_between(first, instant);
            let next_start = self.usable_start_after(start)?.unwrap_or(start + length);
            if next_start > instant {
                return Ok(Period { start, end: next_start.min(start + length), next_start });
            }

            // A result that skips `next_start` has misled the search. It looked valid by itself,
            // so the end of the calendar is not enough to show that the function works again.
            let result = describe(start, Some(next_start));
            let error = invalid(CONSISTENT, &format!("{result}, which another answer skips"));
            let recovers = lookahead(instant).any(|later| self.follow_starts(later).is_ok());
            if !recovers || skipping_results == MAX_SKIPPING_RESULTS {
                return Err(error);
            }

            self.warn(start, next_start, &error);
            skipping_results += 1;
            first = next_start;
        }
    }

    /// Returns the last start up to `instant`, or `first` if no other follows it by then.
    fn last_start_between(&self, first: Duration, instant: Duration) -> Duration {
        // A long period may contain millions of starts, so this is a binary search.
        let mut start = first;
        let mut upper_bound = instant;
        while start < upper_bound {
            let middle = whole_seconds((start + upper_bound) / 2);
            match self.usable_start_after(middle) {
                Ok(Some(later)) if later <= instant => start = later,
                _ => upper_bound = middle,
            }
        }
        start
    }

    /// Returns the first valid start after `instant`. An error or `None` from the function is
    /// passed on only if the function does not recover.
    fn usable_start_after(&self, instant: Duration) -> Result<Option<Duration>> {
        let result = self.checked_start_after(instant);
        if !matches!(result, Ok(Some(_)))
            && let Some(start) = self.skip_unusable_results(instant)
            && lookahead(instant).any(|later| self.works_from(later))
        {
            self.warn(instant, start, &result.err().unwrap_or_else(|| no_start(instant)));
            return Ok(Some(start));
        }
        result
    }

    /// Finds where the unusable results after `instant` end, and returns the first start there.
    fn skip_unusable_results(&self, instant: Duration) -> Option<Duration> {
        let valid_start_after = |argument| self.checked_start_after(argument).ok().flatten();
        let (mut usable, mut start) =
            lookahead(instant).find_map(|later| Some((later, valid_start_after(later)?)))?;

        // The lookahead may have jumped over valid starts.
        let mut unusable = instant;
        while unusable + SECOND < usable {
            let middle = whole_seconds((unusable + usable) / 2);
            match valid_start_after(middle) {
                Some(earlier) => {
                    usable = middle;
                    start = start.min(earlier);
                }
                None => unusable = middle,
            }
        }
        Some(start)
    }

    /// Whether the function leads from `instant` through several starts, or to its last start. A
    /// single valid result is not enough, since a function may return its argument at every start.
    fn works_from(&self, instant: Duration) -> bool {
        let Err(last) = self.follow_starts(instant) else { return true };
        last > instant && self.call(last).is_none() && self.skip_unusable_results(last).is_none()
    }

    /// Follows [`STARTS_AS_EVIDENCE`] starts, or fails with the argument that yields no valid one.
    fn follow_starts(&self, instant: Duration) -> Result<(), Duration> {
        let mut argument = instant;
        for _ in 0..STARTS_AS_EVIDENCE {
            argument = self.checked_start_after(argument).ok().flatten().ok_or(argument)?;
        }
        Ok(())
    }

    /// Calls the function, and rejects a result on which the hosts could disagree.
    fn checked_start_after(&self, instant: Duration) -> Result<Option<Duration>> {
        let Some(start) = self.call(instant) else { return Ok(None) };
        let result = || describe(instant, Some(start));

        if start <= instant {
            return Err(invalid("that returns a start later than its argument", &result()));
        }
        if start != whole_seconds(start) {
            return Err(invalid("that returns whole seconds", &result()));
        }

        // A host that asks at the last moment must get the same start.
        let last_moment = start - SECOND;
        let second_result = self.call(last_moment);
        if second_result != Some(start) {
            let results = format!("{}, but {}", result(), describe(last_moment, second_result));
            return Err(invalid(CONSISTENT, &results));
        }
        Ok(Some(start))
    }

    fn call(&self, instant: Duration) -> Option<Duration> {
        let start = (self.function)(UNIX_EPOCH.checked_add(instant)?)?;
        Some(start.duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    /// Warns once for all results from `argument` until `next_start`, since a waiting host meets
    /// them again every minute.
    fn warn(&self, argument: Duration, next_start: Duration, error: &Error) {
        if argument.as_secs() >= self.warned_until.load(Relaxed) {
            self.warned_until.store((next_start + WARNING_INTERVAL).as_secs(), Relaxed);
            observe::job::calendar_result_ignored(&self.job, next_start.as_secs(), error);
        }
    }
}

/// The arguments to try after an unusable result for `instant`.
fn lookahead(instant: Duration) -> impl Iterator<Item = Duration> {
    (0..=LOOKAHEAD_DOUBLINGS).map(move |doublings| instant + SECOND * (1 << doublings))
}

const fn whole_seconds(instant: Duration) -> Duration {
    Duration::from_secs(instant.as_secs())
}

fn describe(instant: Duration, start: Option<Duration>) -> String {
    match start {
        Some(start) => format!("{start:?} after {instant:?}"),
        None => format!("none after {instant:?}"),
    }
}

fn no_start(instant: Duration) -> Error {
    invalid("that has a further start", &describe(instant, None))
}

fn invalid(rule: &str, results: &str) -> Error {
    let value = format!("{results}, in Unix time");
    Error::invalid("calendar", value, format_args!("a function {rule}"))
}
