//! Shows the start of a run as a date.

use std::time::Duration;

const DAY_SECS: u64 = 86_400;

/// The beginning of the year 10000, which can't be shown as a date.
pub(super) const END_OF_DATES: Duration = Duration::from_secs(253_402_300_800);

/// Formats an instant before [`END_OF_DATES`] as in `2027-01-01T03:00:00Z`.
pub(super) fn format_utc(since_epoch: Duration) -> String {
    let mut days = since_epoch.as_secs() / DAY_SECS;
    let mut year = 1970;
    while let Some(later) = days.checked_sub(month_lengths(year).iter().sum()) {
        days = later;
        year += 1;
    }

    let mut month = 1;
    for length in month_lengths(year) {
        let Some(later) = days.checked_sub(length) else { break };
        days = later;
        month += 1;
    }

    let seconds = since_epoch.as_secs() % DAY_SECS;
    let (hour, minute, second) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
    format!("{year}-{month:02}-{:02}T{hour:02}:{minute:02}:{second:02}Z", days + 1)
}

const fn month_lengths(year: u32) -> [u64; 12] {
    let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    [31, if is_leap { 29 } else { 28 }, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_utc_follows_the_leap_years() {
        for (seconds, date) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_786_123, "2000-02-29T01:02:03Z"),
            (1_861_833_600, "2028-12-31T00:00:00Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
            (END_OF_DATES.as_secs() - 1, "9999-12-31T23:59:59Z"),
        ] {
            assert_eq!(format_utc(Duration::from_secs(seconds)), date);
        }
    }
}
