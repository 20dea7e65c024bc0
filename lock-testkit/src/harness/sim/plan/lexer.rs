//! Splits a fault into tokens, and parses the small phrases that many faults share.

use std::{fmt, time::Duration};

use leasehold::__internal::Excerpt;

use super::{Operation, ParsePlanError, Point, Span, Who, name};
use crate::harness::sim::MAX_CLIENTS;

/// The most tokens in one fault, which is enough to list every client.
const MAX_TOKENS: usize = 10_000;

/// The targets that an action accepts.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Targets {
    Clients,
    ClientsOrServer,
}

#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) text: &'a str,
    line: usize,
    column: usize,
}

impl Token<'_> {
    /// Returns the error for finding this token instead of `expected`.
    pub(super) fn unexpected(self, expected: impl fmt::Display) -> ParsePlanError {
        let Self { text, line, column } = self;
        let found =
            if text.is_empty() { "the end".to_owned() } else { format!("`{}`", Excerpt(text)) };
        ParsePlanError { line, column, expected: expected.to_string(), found }
    }
}

/// A cursor over the tokens of one fault. A sign, a number and its unit are separate tokens, with
/// or without whitespace between them.
pub(super) struct Tokens<'a> {
    tokens: Vec<Token<'a>>,
    position: usize,
    /// An empty token at the end of the input, for error positions.
    end: Token<'a>,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(
        text: &'a str,
        line: usize,
        first_column: usize,
    ) -> Result<Self, ParsePlanError> {
        let mut tokens = Vec::new();
        let mut chunk_column = first_column;
        for chunk in text.split_inclusive(char::is_whitespace) {
            let mut rest = chunk.trim_end();
            let mut column = chunk_column;
            while !rest.is_empty() {
                let (text, after) = rest.split_at(token_length(rest));
                let token = Token { text, line, column };
                if tokens.len() == MAX_TOKENS {
                    let expected = format!("the end of the fault after {MAX_TOKENS} words");
                    return Err(token.unexpected(expected));
                }

                tokens.push(token);
                column += text.chars().count();
                rest = after;
            }
            chunk_column += chunk.chars().count();
        }

        let end = Token { text: "", line, column: first_column + text.trim_end().chars().count() };
        Ok(Self { tokens, position: 0, end })
    }

    pub(super) fn peek(&self) -> Option<Token<'a>> {
        self.tokens.get(self.position).copied()
    }

    /// Steps back by one token, and returns it.
    pub(super) fn back(&mut self) -> Token<'a> {
        self.position = self.position.saturating_sub(1);
        self.peek().unwrap_or(self.end)
    }

    /// Consumes the next token. `expected` describes it for the error at the end of the input.
    pub(super) fn next(
        &mut self,
        expected: impl fmt::Display,
    ) -> Result<Token<'a>, ParsePlanError> {
        let token = self.peek().ok_or_else(|| self.end.unexpected(expected))?;
        self.position += 1;
        Ok(token)
    }

    /// Consumes the next token if it is `text`, and returns whether it was.
    pub(super) fn accept(&mut self, text: &str) -> bool {
        let matches = self.peek().is_some_and(|token| token.text == text);
        self.position += usize::from(matches);
        matches
    }

    /// Consumes the next token, which must be `text`.
    pub(super) fn require(&mut self, text: &str) -> Result<(), ParsePlanError> {
        let expected = format!("`{text}`");
        let token = self.next(&expected)?;
        if token.text == text { Ok(()) } else { Err(token.unexpected(expected)) }
    }

    pub(super) fn require_end(&mut self) -> Result<(), ParsePlanError> {
        self.peek().map_or(Ok(()), |token| Err(token.unexpected("`;` or the end of the line")))
    }

    /// Consumes an optional sign, and returns whether it is a minus.
    pub(super) fn accept_minus(&mut self) -> bool {
        let is_minus = self.accept("-");
        if !is_minus {
            self.accept("+");
        }
        is_minus
    }

    pub(super) fn number(&mut self, what: &str, min: u32, max: u32) -> Result<u32, ParsePlanError> {
        let expected = format!("{what} ({min} to {max})");
        let token = self.next(&expected)?;
        let number = token.text.parse().ok().filter(|number| (min..=max).contains(number));
        number.ok_or_else(|| token.unexpected(expected))
    }

    /// Parses an optional occurrence number, which defaults to 1.
    pub(super) fn nth(&mut self) -> Result<u32, ParsePlanError> {
        if self.peek().is_some_and(|token| token.text.starts_with(|c: char| c.is_ascii_digit())) {
            return self.number("a count", 1, 1_000_000);
        }
        Ok(1)
    }

    /// Parses an optional `of client N` or `to client N`.
    pub(super) fn client(&mut self, preposition: &str) -> Result<Option<u32>, ParsePlanError> {
        if !self.accept(preposition) {
            return Ok(None);
        }
        self.require("client")?;
        self.number("the number of a client", 1, MAX_CLIENTS).map(Some)
    }

    pub(super) fn who(&mut self, targets: Targets) -> Result<Who, ParsePlanError> {
        let expected = match targets {
            Targets::ClientsOrServer => "`holder`, `client`, `all clients` or `server`",
            Targets::Clients => "`holder`, `client` or `all clients`",
        };

        let token = self.next(expected)?;
        match token.text {
            "holder" => Ok(Who::Holder),
            "client" => self.number("the number of a client", 1, MAX_CLIENTS).map(Who::Client),
            "all" => self.require("clients").map(|()| Who::Clients),
            "server" if targets == Targets::ClientsOrServer => Ok(Who::Server),
            _ => Err(token.unexpected(expected)),
        }
    }

    /// Parses `clock of WHO by`.
    pub(super) fn clock_of(&mut self) -> Result<Who, ParsePlanError> {
        self.require("clock")?;
        self.require("of")?;
        let who = self.who(Targets::ClientsOrServer)?;
        self.require("by")?;
        Ok(who)
    }

    /// Parses `keyword SPAN`.
    pub(super) fn span_after(&mut self, keyword: &str) -> Result<Span, ParsePlanError> {
        self.require(keyword)?;
        self.span()
    }

    /// Parses an optional `for SPAN`, which defaults to zero.
    pub(super) fn optional_duration(&mut self) -> Result<Span, ParsePlanError> {
        if self.accept("for") { self.span() } else { Ok(Span::ZERO) }
    }

    pub(super) fn operation(&mut self) -> Result<Operation, ParsePlanError> {
        let known = Operation::WORDS;
        let expected = known.map(|(_, keyword)| format!("`{keyword}`")).join(", ");
        let token = self.next(&expected)?;
        let found = known.iter().find(|(_, known)| *known == token.text);
        found.map(|(operation, _)| *operation).ok_or_else(|| token.unexpected(expected))
    }

    /// Consumes the next token if it names a store access rather than a lock operation.
    pub(super) fn access(&mut self) -> Option<String> {
        let token = self.peek().filter(|token| !name::is_operation(token.text))?;
        let name = point_name(token.text)?;
        self.position += 1;
        Some(name)
    }

    pub(super) fn name(&mut self) -> Result<String, ParsePlanError> {
        let expected = "the name of a point (percent-encoded, and not reserved)";
        let token = self.next(expected)?;
        point_name(token.text).ok_or_else(|| token.unexpected(expected))
    }

    pub(super) fn span(&mut self) -> Result<Span, ParsePlanError> {
        let token = self.next("a length of time")?;
        let unit = self.next("`ns`, `us`, `ms`, `s` or `ttl`")?;
        let unit_nanos = match unit.text {
            "ns" => 1,
            "us" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "ttl" | "ttls" => return parse_ttls(token),
            _ => return Err(unit.unexpected("`ns`, `us`, `ms`, `s` or `ttl`")),
        };

        let time = parse_scaled(token.text, unit_nanos).map(Duration::from_nanos);
        let time = time.filter(|time| *time <= Span::LONGEST);
        time.map(Span::Time)
            .ok_or_else(|| token.unexpected("a whole number of nanoseconds up to an hour"))
    }
}

fn parse_ttls(number: Token<'_>) -> Result<Span, ParsePlanError> {
    parse_scaled(number.text, 1_000)
        .and_then(|thousandths| u32::try_from(thousandths).ok())
        .filter(|thousandths| *thousandths <= Span::MOST_MILLIS)
        .map(Span::Ttls)
        .ok_or_else(|| number.unexpected("a number of ttls up to 1000, with up to 3 decimals"))
}

/// Returns the length of the first token: a sign, a number, or else all of `text`.
fn token_length(text: &str) -> usize {
    if text.starts_with(['+', '-']) {
        return 1;
    }
    if !text.starts_with(|letter: char| letter.is_ascii_digit()) {
        return text.len();
    }
    text.find(|letter: char| letter != '.' && !letter.is_ascii_digit()).unwrap_or(text.len())
}

/// Parses a decimal number and multiplies it by `factor`. Returns `None` unless the result is an
/// integer.
fn parse_scaled(text: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(whole) || !is_digits(fraction) || fraction.len() > 9 {
        return None;
    }

    let scale = 10_u64.pow(u32::try_from(fraction.len()).ok()?);
    let fraction = fraction.parse::<u64>().ok()?.checked_mul(factor)?;
    let whole = whole.parse::<u64>().ok()?.checked_mul(factor)?;
    if fraction % scale == 0 { whole.checked_add(fraction / scale) } else { None }
}

/// Decodes the name of a point, unless it is malformed or reserved.
fn point_name(token: &str) -> Option<String> {
    name::decode(token).filter(|name| !Point::is_reserved(name))
}
