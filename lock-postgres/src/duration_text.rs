//! Formats durations for messages.

use std::time::Duration;

/// Formats a duration as a setting is written, such as `30s` or `4m30s`.
pub(crate) fn format_duration(duration: Duration) -> String {
    leasehold_duration::format(duration).replace(' ', "")
}

/// Like [`format_duration`], rounded down to seconds.
pub(crate) fn whole_seconds(duration: Duration) -> String {
    format_duration(Duration::from_secs(duration.as_secs()))
}

pub(crate) fn seconds_rounded_up(duration: Duration) -> String {
    let has_fraction = duration.subsec_nanos() > 0;
    format_duration(Duration::from_secs(duration.as_secs() + u64::from(has_fraction)))
}
