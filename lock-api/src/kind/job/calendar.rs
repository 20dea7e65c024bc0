//! When the periods of a job begin and end. All instants here are times since 1970, and no period
//! begins before that.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use crate::{Error, Result};

const SECOND: Duration = Duration::from_secs(1);

/// The rule that a user's function breaks if two of its answers contradict each other.
const CONSISTENT: &str = "whose starts don't depend on when it is asked";

/// The user's function from an instant to the first start after it.
pub(super) type NextStart = dyn Fn(SystemTime) -> Option<SystemTime> + Send + Sync;

/// The time within which one run may begin.
#[derive(Clone, Copy)]
pub(super) struct Period {
    pub(super) start: Duration,
    pub(super) end: Duration,
    /// The start of the following period, or `end` if there is none.
    pub(super) next_start: Duration,
}

impl Period {
    /// The id is a part of the mark's key, so all releases must agree on it.
    pub(super) fn id(&self) -> String {
        self.start.as_secs().to_string()
    }
}

#[derive(Clone)]
pub(super) enum Calendar {
    /// Each period begins when the one before it ends.
    Regular { offset: Duration },
    /// The user names the starts, and there may be gaps between the periods.
    Custom(Arc<NextStart>),
}

impl Calendar {
    /// The period that contains `instant`, or else the first one after it. A period has this
    /// `length`, unless the next one begins earlier.
    pub(super) fn period_from(&self, instant: Duration, length: Duration) -> Result<Period> {
        match self {
            Self::Regular { offset } => {
                let number = instant.saturating_sub(*offset).as_secs() / length.as_secs();
                let start = *offset + Duration::from_secs(number * length.as_secs());
                let end = start + length;
                Ok(Period { start, end, next_start: end })
            }
            Self::Custom(function) => custom_period(&**function, whole_seconds(instant), length),
        }
    }
}

impl fmt::Debug for Calendar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Regular { offset } => f.debug_struct("Regular").field("offset", offset).finish(),
            Self::Custom(_) => f.write_str("Custom"),
        }
    }
}

fn custom_period(function: &NextStart, instant: Duration, length: Duration) -> Result<Period> {
    let too_early = instant.saturating_sub(length);
    let Some(mut start) = checked_start_after(function, too_early)? else {
        return Err(invalid("that has a further start", &describe(too_early, None)));
    };

    // Of several starts up to `instant`, the last one counts. A long period may contain millions,
    // so this is a binary search: the last start is always within `start..=upper_bound`.
    let mut upper_bound = instant;
    while start < upper_bound {
        let middle = whole_seconds((start + upper_bound) / 2);
        match checked_start_after(function, middle)? {
            Some(later) if later <= instant => start = later,
            _ => upper_bound = middle,
        }
    }

    let next_start = checked_start_after(function, start)?.unwrap_or(start + length);
    if next_start <= instant {
        let answers = format!("{}, which another answer skips", describe(start, Some(next_start)));
        return Err(invalid(CONSISTENT, &answers));
    }
    Ok(Period { start, end: next_start.min(start + length), next_start })
}

/// Calls the user's function, and refuses an answer on which the hosts could disagree.
fn checked_start_after(function: &NextStart, instant: Duration) -> Result<Option<Duration>> {
    let start_after = |instant| {
        let start = function(UNIX_EPOCH + instant)?;
        Some(start.duration_since(UNIX_EPOCH).unwrap_or_default())
    };
    let Some(start) = start_after(instant) else { return Ok(None) };
    let answer = || describe(instant, Some(start));

    if start <= instant {
        return Err(invalid("that returns a start later than its argument", &answer()));
    }
    if start != whole_seconds(start) {
        return Err(invalid("that returns whole seconds", &answer()));
    }

    // A host that asks at the last moment must get the same start.
    let last_moment = start - SECOND;
    let second_answer = start_after(last_moment);
    if second_answer != Some(start) {
        let answers = format!("{}, but {}", answer(), describe(last_moment, second_answer));
        return Err(invalid(CONSISTENT, &answers));
    }
    Ok(Some(start))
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

fn invalid(rule: &str, answers: &str) -> Error {
    let value = format!("{answers}, in Unix time");
    Error::invalid("calendar", value, format_args!("a function {rule}"))
}
