#![doc = include_str!("../README.md")]

use std::time::Duration;

const SECOND: u128 = 1_000_000_000;
const DAY: u128 = 86_400 * SECOND;

/// Each unit's nanoseconds and spellings, longest unit first.
const UNITS: [(u128, Written, &[&str]); 10] = [
    (DAY * 36_525 / 100, Written::Word("year"), &["y", "yr", "yrs", "year", "years"]),
    (DAY * 3_044 / 100, Written::Word("month"), &["M", "month", "months"]),
    (DAY * 7, Written::Never, &["w", "wk", "wks", "week", "weeks"]),
    (DAY, Written::Word("day"), &["d", "day", "days"]),
    (SECOND * 3_600, Written::Symbol("h"), &["h", "hr", "hrs", "hour", "hours"]),
    (SECOND * 60, Written::Symbol("m"), &["m", "min", "mins", "minute", "minutes"]),
    (SECOND, Written::Symbol("s"), &["s", "sec", "secs", "second", "seconds"]),
    (1_000_000, Written::Symbol("ms"), &["ms", "msec", "millis"]),
    (1_000, Written::Symbol("us"), &["us", "µs", "usec"]),
    (1, Written::Symbol("ns"), &["ns", "nsec", "nanos"]),
];

/// How [`format()`] writes a unit.
enum Written {
    Symbol(&'static str),
    /// A word, which has a plural.
    Word(&'static str),
    Never,
}

const NO_NUMBER: &str = "expected a number such as 30 or 1.5";
const NO_UNIT: &str = "expected a unit such as ms, s, m, h or d";
const OUT_OF_RANGE: &str = "too long, or more precise than 1ns";

/// Parses `0`, or a sum of numbers with units, such as `1h 30min` or `1.5s`. Whitespace may be
/// anywhere except within a unit.
///
/// # Errors
///
/// Returns the reason, which quotes no part of `text`. A value is refused rather than rounded.
pub fn parse(text: &str) -> Result<Duration, &'static str> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }

    let mut total = Duration::ZERO;
    let mut rest = text;
    loop {
        let (number, after_number) = split_while(rest, |character| !character.is_alphabetic());
        let (unit, after_unit) = split_while(after_number, char::is_alphabetic);
        total = total.checked_add(parse_term(number, unit)?).ok_or(OUT_OF_RANGE)?;

        rest = after_unit.trim_start();
        if rest.is_empty() {
            return Ok(total);
        }
    }
}

fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|character| !belongs(character)).unwrap_or(text.len()))
}

fn parse_term(number: &str, unit: &str) -> Result<Duration, &'static str> {
    let number = number.replace(char::is_whitespace, "");
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(whole) || !is_digits(fraction) {
        return Err(NO_NUMBER);
    }

    let (unit_nanos, ..) =
        UNITS.iter().find(|(.., spellings)| spellings.contains(&unit)).ok_or(NO_UNIT)?;
    multiply(*unit_nanos, whole, fraction).ok_or(OUT_OF_RANGE)
}

/// Multiplies a unit by the digits before and after a decimal point, if the result is exact.
fn multiply(unit_nanos: u128, whole: &str, fraction: &str) -> Option<Duration> {
    // From the last digit on, so that no intermediate value exceeds ten units.
    let fraction_nanos = fraction.bytes().try_rfold(0, |later_digits, digit| {
        let tenths = u128::from(digit - b'0') * unit_nanos + later_digits;
        tenths.is_multiple_of(10).then_some(tenths / 10)
    })?;

    let nanos = whole.parse::<u128>().ok()?.checked_mul(unit_nanos)?.checked_add(fraction_nanos)?;
    (nanos <= Duration::MAX.as_nanos()).then(|| Duration::from_nanos_u128(nanos))
}

/// Formats a duration exactly, as in `2days 1h 500ms`. This is also the serialized form.
#[must_use]
pub fn format(duration: Duration) -> String {
    let mut terms = Vec::new();
    let mut rest = duration.as_nanos();
    for (unit_nanos, written, _) in &UNITS {
        let count = rest / unit_nanos;
        terms.push(match (written, count) {
            (Written::Never, _) | (_, 0) => continue,
            (Written::Word(word), 2..) => format!("{count}{word}s"),
            (Written::Word(name) | Written::Symbol(name), _) => format!("{count}{name}"),
        });
        rest %= unit_nanos;
    }

    if terms.is_empty() { "0s".to_owned() } else { terms.join(" ") }
}

#[cfg(test)]
mod tests;
