//! Computes the start and end of a job's periods. All instants are durations since the Unix epoch.

use std::{fmt, sync::Arc, time::Duration};

use super::custom::CustomCalendar;
use crate::Result;

/// The time within which one run may begin.
#[derive(Clone, Copy, PartialEq, Eq)]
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
    Custom(Arc<CustomCalendar>),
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
            Self::Custom(calendar) => calendar.period_from(instant, length),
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
