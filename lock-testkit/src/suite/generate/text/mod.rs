//! Parses the one-line text syntax that [`Program`] documents.

mod write;

use std::{fmt, str::FromStr, time::Duration};

use leasehold::__internal::Excerpt;

use super::program::{Action, LeaseRef, LeaseSpec, Link, Program, Sharing, Step, check_counts};
use crate::bom::strip_bom;

/// The error returned when a text is not a valid [`Program`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid program: {0}")]
pub struct ParseProgramError(String);

fn parse_error(message: &'static str, at: impl fmt::Display) -> ParseProgramError {
    ParseProgramError(format!("{message}, at `{}`", Excerpt(at)))
}

impl From<Program> for String {
    fn from(program: Program) -> Self {
        program.to_string()
    }
}

impl TryFrom<String> for Program {
    type Error = ParseProgramError;

    fn try_from(text: String) -> Result<Self, ParseProgramError> {
        text.parse()
    }
}

impl FromStr for Program {
    type Err = ParseProgramError;

    fn from_str(text: &str) -> Result<Self, ParseProgramError> {
        let mut program = Self::default();
        let mut settings = strip_bom(text).split('/');
        let clients = settings.next_back().unwrap_or_default().split('|');

        let too_large = |error: leasehold::Error| ParseProgramError(error.to_string());
        check_counts(clients.clone().count(), clients.clone().flat_map(steps_of).count())
            .map_err(too_large)?;

        for setting in settings {
            let mut words = Words::new(setting);
            match words.next("`link` or `order`")? {
                "order" => program.order = words.number("a seed")?,
                "link" => {
                    let seed = words.number("a seed")?;
                    let delay = words.time("a delay")?;
                    let loss = words.number("a loss")?;
                    program.link = Some(Link { seed, delay, loss });
                }
                other => return Err(parse_error("`link` or `order` is expected", other)),
            }
            words.expect_end()?;
        }

        for client in clients {
            program.clients.push(steps_of(client).map(str::parse).collect::<Result<_, _>>()?);
        }

        program.check_limits().map_err(too_large)?;
        Ok(program)
    }
}

fn steps_of(client: &str) -> impl Iterator<Item = &str> {
    client.split(';').map(str::trim).filter(|step| !matches!(*step, "" | "-"))
}

impl FromStr for Step {
    type Err = ParseProgramError;

    fn from_str(text: &str) -> Result<Self, ParseProgramError> {
        let mut words = Words::new(text);
        let think = match words.eat_prefixed('+') {
            Some(time) => parse_time(time)?,
            None => Duration::ZERO,
        };
        let action = parse_action(&mut words)?;
        let cut = if words.eat("cut") { Some(words.time("a time")?) } else { None };

        words.expect_end()?;
        Ok(Self { think, action, cut })
    }
}

fn parse_action(words: &mut Words<'_>) -> Result<Action, ParseProgramError> {
    let action = match words.next("a step")? {
        "try" => Action::Try(parse_spec(words)?),
        "wait" => {
            let mut spec = parse_spec(words)?;
            let wait = words.time("how long to wait")?;
            parse_min_hold(words, &mut spec)?;
            Action::Wait(spec, wait)
        }
        "again" => {
            let lease = words.lease()?;
            let wait = words.peek().and_then(|word| parse_time(word).ok());
            if wait.is_some() {
                words.next("a time")?;
            }
            Action::Again { lease, wait, other: words.eat("other") }
        }
        "extend" => Action::Extend(words.lease()?, words.time("a ttl")?),
        "downgrade" => Action::Downgrade(words.lease()?),
        "release" => Action::Release(words.lease()?),
        "look" => Action::Look(words.key()?),
        "revoke" => Action::Revoke(words.key()?),
        "revoke-lease" => Action::RevokeLease(words.lease()?),
        other => return Err(parse_error("a step is expected", other)),
    };

    Ok(action)
}

/// Parses `KEYS MODE TTL`, optionally followed by `hold TIME`.
fn parse_spec(words: &mut Words<'_>) -> Result<LeaseSpec, ParseProgramError> {
    let mut keys = 0;
    for letter in words.next("keys")?.chars() {
        keys |= 1 << parse_letter(letter)?;
    }

    let mode = words.next("a mode")?;
    let (sharing, permits) = mode.split_once('*').unwrap_or((mode, "1"));
    let sharing = match sharing {
        "x" => Sharing::Exclusive,
        "s" => Sharing::Shared,
        limited => {
            let limit = limited.strip_prefix('s').and_then(|limit| limit.parse().ok());
            Sharing::Limit(limit.ok_or_else(|| parse_error("a mode is expected", mode))?)
        }
    };
    let permits = permits.parse().map_err(|_| parse_error("permits are expected", mode))?;

    let ttl = words.time("a ttl")?;
    let mut spec = LeaseSpec { keys, sharing, permits, ttl, hold: Duration::ZERO };
    parse_min_hold(words, &mut spec)?;
    Ok(spec)
}

fn parse_min_hold(words: &mut Words<'_>, spec: &mut LeaseSpec) -> Result<(), ParseProgramError> {
    if words.eat("hold") {
        spec.hold = words.time("a minimum hold")?;
    }
    Ok(())
}

fn parse_letter(letter: char) -> Result<u8, ParseProgramError> {
    match letter {
        'a'..='h' => Ok(u8::try_from(letter).unwrap_or(b'a') - b'a'),
        other => Err(parse_error("a key from a to h is expected", other)),
    }
}

fn parse_time(text: &str) -> Result<Duration, ParseProgramError> {
    let scaled = |digits: &str, scale| digits.parse::<u64>().ok()?.checked_mul(scale);
    let micros = match (text.strip_suffix("ms"), text.strip_suffix("us")) {
        (Some(millis), _) => scaled(millis, 1_000),
        (None, Some(micros)) => scaled(micros, 1),
        (None, None) => None,
    };
    micros
        .map(Duration::from_micros)
        .ok_or_else(|| parse_error("a time in ms or us is expected", text))
}

/// A cursor over whitespace-separated words. In its methods, `expected` is the text of the error.
struct Words<'a> {
    words: std::iter::Peekable<std::str::SplitWhitespace<'a>>,
    text: &'a str,
}

impl<'a> Words<'a> {
    fn new(text: &'a str) -> Self {
        Self { words: text.split_whitespace().peekable(), text }
    }

    fn peek(&mut self) -> Option<&'a str> {
        self.words.peek().copied()
    }

    fn next(&mut self, expected: &'static str) -> Result<&'a str, ParseProgramError> {
        self.words.next().ok_or_else(|| parse_error(expected, format_args!("{} …", self.text)))
    }

    /// Consumes the next word if it equals `word`.
    fn eat(&mut self, word: &str) -> bool {
        self.words.next_if(|next| *next == word).is_some()
    }

    /// Consumes the next word if it starts with `prefix`, and returns the rest of it.
    fn eat_prefixed(&mut self, prefix: char) -> Option<&'a str> {
        self.words.next_if(|next| next.starts_with(prefix)).and_then(|word| word.get(1..))
    }

    fn number<T: FromStr>(&mut self, expected: &'static str) -> Result<T, ParseProgramError> {
        let word = self.next(expected)?;
        word.parse().map_err(|_| parse_error(expected, word))
    }

    fn time(&mut self, expected: &'static str) -> Result<Duration, ParseProgramError> {
        parse_time(self.next(expected)?)
    }

    /// Parses a client's number, followed by one `-` for each lease to go back.
    fn lease(&mut self) -> Result<LeaseRef, ParseProgramError> {
        let word = self.next("a lease")?;
        let client = word.trim_end_matches('-');
        let number: usize = client.parse().map_err(|_| parse_error("a client's number", word))?;
        let client =
            number.checked_sub(1).ok_or_else(|| parse_error("clients count from 1", word))?;
        Ok(LeaseRef { client, back: word.len() - word.trim_end_matches('-').len() })
    }

    fn key(&mut self) -> Result<u8, ParseProgramError> {
        let word = self.next("a key")?;
        let mut letters = word.chars();
        match (letters.next(), letters.next()) {
            (Some(letter), None) => parse_letter(letter),
            _ => Err(parse_error("one key is expected", word)),
        }
    }

    fn expect_end(&mut self) -> Result<(), ParseProgramError> {
        match self.words.next() {
            None => Ok(()),
            Some(word) => Err(parse_error("nothing more is expected", word)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_error_quotes_the_invalid_token() {
        let cases = [
            ("tri a x 20ms", "a step is expected, at `tri`"),
            ("try a x", "a ttl, at `try a x …`"),
            ("try i x 20ms", "a key from a to h is expected, at `i`"),
            ("try a y 20ms", "a mode is expected, at `y`"),
            ("try a x 20s", "a time in ms or us is expected, at `20s`"),
            ("release 0", "clients count from 1, at `0`"),
            ("release 1 2", "nothing more is expected, at `2`"),
            ("speed 3 / try a x 20ms", "`link` or `order` is expected, at `speed`"),
        ];

        for (text, expected) in cases {
            let error = text.parse::<Program>().unwrap_err().to_string();
            assert!(error.ends_with(expected), "{error}");
        }
    }
}
