//! Parses a figure of a fixed plan, such as `client 1 makes 6 handshakes from 9s`.

use std::{
    error::Error,
    ops::{Range, RangeInclusive},
    str::FromStr,
};

use leasehold_duration::parse as parse_duration;

use crate::{
    client_log::Time,
    request::{PLAN_DURATION, Result},
};

/// A count that a run must show for each of `clients`.
#[derive(Clone, Debug)]
pub(crate) struct Figure {
    /// The plan's line, without its setups.
    pub(crate) text: String,
    pub(crate) clients: RangeInclusive<u32>,
    pub(crate) quantity: Quantity,
    pub(crate) expected: RangeInclusive<u32>,
    /// The setups for which the figure holds. Empty if it holds for all.
    pub(crate) setups: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) enum Quantity {
    Handshakes(Range<Time>),
    Knocks(Range<Time>),
    /// The connections that are open at this time.
    Connections(Time),
}

impl Figure {
    /// Whether a line about clients states a figure, rather than a request.
    pub(crate) fn is_stated_by(line: &str) -> bool {
        matches!(line.split_whitespace().nth(2), Some("makes" | "has"))
    }

    pub(crate) fn holds_on(&self, setup: &str) -> bool {
        self.setups.is_empty() || self.setups.iter().any(|own| own == setup)
    }

    /// The latest time that this figure names.
    pub(crate) fn last_time(&self) -> Time {
        match &self.quantity {
            Quantity::Handshakes(during) | Quantity::Knocks(during) => {
                if during.end == Time::MAX {
                    during.start
                } else {
                    during.end
                }
            }
            Quantity::Connections(at) => *at,
        }
    }
}

impl FromStr for Figure {
    type Err = Box<dyn Error>;

    fn from_str(line: &str) -> Result<Self> {
        let (text, setups) = line.split_once(" on ").unwrap_or((line, ""));
        let words: Vec<_> = text.split_whitespace().collect();
        let [_, clients, verb, expected, noun, times @ ..] = &words[..] else {
            return Err("it ends too early".into());
        };

        let quantity = match (*verb, noun.strip_suffix('s').unwrap_or(noun)) {
            ("makes", "handshake") => Quantity::Handshakes(parse_period(times)?),
            ("makes", "knock") => Quantity::Knocks(parse_period(times)?),
            ("has", "connection") => Quantity::Connections(parse_second(times)?),
            _ => return Err("a client makes `handshakes` or `knocks`, or has `connections`".into()),
        };

        Ok(Self {
            text: text.to_owned(),
            clients: parse_range(clients)?,
            quantity,
            expected: parse_range(expected)?,
            setups: setups.split_terminator(", ").map(str::to_owned).collect(),
        })
    }
}

/// Parses `N` or `N..M`.
fn parse_range(word: &str) -> Result<RangeInclusive<u32>> {
    let (first, last) = word.split_once("..").unwrap_or((word, word));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err(format!("`{word}` is no number, and no range such as `2..4`").into()),
    }
}

fn parse_period(words: &[&str]) -> Result<Range<Time>> {
    let period = match words {
        [] => Time::ZERO..Time::MAX,
        ["from", from] => parse_duration(from)?..Time::MAX,
        ["until", until] => Time::ZERO..parse_duration(until)?,
        ["from", from, "until", until] => parse_duration(from)?..parse_duration(until)?,
        _ => return Err("its options are `from SPAN`, `until SPAN` and `on SETUPS`".into()),
    };
    if period.is_empty() {
        return Err("`until` must be later than `from`".into());
    }
    // The plan would end when the period begins, and nothing would be counted.
    if period.end == Time::MAX && period.start >= PLAN_DURATION {
        return Err(format!("it needs an `until`, since a plan lasts {PLAN_DURATION:?}").into());
    }
    Ok(period)
}

fn parse_second(words: &[&str]) -> Result<Time> {
    let ["at", at] = words else { return Err("it needs a time, such as `at 30s`".into()) };
    let at = parse_duration(at)?;
    if at.is_zero() || at.subsec_nanos() != 0 {
        return Err("connections are counted only after each whole second".into());
    }
    Ok(at)
}
