//! Splits the text of a plan into words, and reads them.

use std::{fmt, time::Duration};

use super::{Operation, ParsePlanError, Point, Span, Who, name};

/// Whom an action can strike.
#[derive(PartialEq)]
pub(super) enum Part {
    Clients,
    Server,
}

#[derive(Clone, Copy)]
pub(super) struct Word<'a> {
    pub(super) text: &'a str,
    line: usize,
    column: usize,
}

impl Word<'_> {
    /// The error that `expected` is expected here, not this word.
    pub(super) fn not(self, expected: impl fmt::Display) -> ParsePlanError {
        let Self { text, line, column } = self;
        let found = if text.is_empty() { "the end".to_owned() } else { format!("`{text}`") };
        ParsePlanError { line, column, expected: expected.to_string(), found }
    }
}

/// The words of one fault. A number and its unit are two words, with or without a blank between
/// them. A sign is a word of its own.
pub(super) struct Words<'a> {
    words: Vec<Word<'a>>,
    place: usize,
    end: Word<'a>,
}

impl<'a> Words<'a> {
    pub(super) fn of(text: &'a str, line: usize, first_column: usize) -> Self {
        let column = |at: usize| first_column + text[..at].chars().count();
        let mut words = Vec::new();
        let mut begin = 0;
        for chunk in text.split_inclusive(char::is_whitespace) {
            let mut rest = chunk.trim_end();
            let mut at = begin;
            while !rest.is_empty() {
                let (word, after) = rest.split_at(word_length(rest));
                words.push(Word { text: word, line, column: column(at) });
                at += word.len();
                rest = after;
            }
            begin += chunk.len();
        }
        let end = Word { text: "", line, column: column(text.trim_end().len()) };
        Self { words, place: 0, end }
    }

    pub(super) fn peek(&self) -> Option<Word<'a>> {
        self.words.get(self.place).copied()
    }

    /// Goes one word back, and returns that word.
    pub(super) fn back(&mut self) -> Word<'a> {
        self.place = self.place.saturating_sub(1);
        self.peek().unwrap_or(self.end)
    }

    pub(super) fn next(&mut self, expected: impl fmt::Display) -> Result<Word<'a>, ParsePlanError> {
        let word = self.peek().ok_or_else(|| self.end.not(expected))?;
        self.place += 1;
        Ok(word)
    }

    pub(super) fn take(&mut self, text: &str) -> bool {
        let is = self.peek().is_some_and(|word| word.text == text);
        self.place += usize::from(is);
        is
    }

    pub(super) fn word(&mut self, text: &str) -> Result<(), ParsePlanError> {
        let expected = format!("`{text}`");
        let word = self.next(&expected)?;
        if word.text == text { Ok(()) } else { Err(word.not(expected)) }
    }

    pub(super) fn end(&mut self) -> Result<(), ParsePlanError> {
        self.peek().map_or(Ok(()), |word| Err(word.not("`;` or the end of the line")))
    }

    /// Takes the sign, if there is one, and returns whether it is a minus.
    pub(super) fn sign(&mut self) -> bool {
        let back = self.take("-");
        let _forward = !back && self.take("+");
        back
    }

    pub(super) fn number(
        &mut self,
        what: &str,
        least: u32,
        most: u32,
    ) -> Result<u32, ParsePlanError> {
        let expected = format!("{what} ({least} to {most})");
        let word = self.next(&expected)?;
        let number = word.text.parse().ok().filter(|number| (least..=most).contains(number));
        number.ok_or_else(|| word.not(expected))
    }

    /// Reads the N of the Nth event; 1 if there is none.
    pub(super) fn nth(&mut self) -> Result<u32, ParsePlanError> {
        if self.peek().is_some_and(|word| word.text.starts_with(|c: char| c.is_ascii_digit())) {
            return self.number("a count", 1, 1_000_000);
        }
        Ok(1)
    }

    pub(super) fn client(&mut self, of: &str) -> Result<Option<u32>, ParsePlanError> {
        if !self.take(of) {
            return Ok(None);
        }
        self.word("client")?;
        self.number("the number of a client", 1, 1_000).map(Some)
    }

    pub(super) fn who(&mut self, parts: &[Part]) -> Result<Who, ParsePlanError> {
        let expected = match parts.contains(&Part::Server) {
            true => "`holder`, `client`, `all clients` or `server`",
            false => "`holder`, `client` or `all clients`",
        };
        let word = self.next(expected)?;
        match word.text {
            "holder" => Ok(Who::Holder),
            "client" => self.number("the number of a client", 1, 1_000).map(Who::Client),
            "all" => self.word("clients").map(|()| Who::Clients),
            "server" if parts.contains(&Part::Server) => Ok(Who::Server),
            _ => Err(word.not(expected)),
        }
    }

    pub(super) fn clock_of(&mut self) -> Result<Who, ParsePlanError> {
        self.word("clock")?;
        self.word("of")?;
        let who = self.who(&[Part::Clients, Part::Server])?;
        self.word("by")?;
        Ok(who)
    }

    /// Reads this word, and the span that follows it.
    pub(super) fn after(&mut self, word: &str) -> Result<Span, ParsePlanError> {
        self.word(word)?;
        self.span()
    }

    pub(super) fn down(&mut self) -> Result<Span, ParsePlanError> {
        if self.take("for") { self.span() } else { Ok(Span::ZERO) }
    }

    pub(super) fn operation(&mut self) -> Result<Operation, ParsePlanError> {
        let known = Operation::WORDS;
        let expected = known.map(|(_, word)| format!("`{word}`")).join(", ");
        let word = self.next(&expected)?;
        let found = known.iter().find(|(_, known)| *known == word.text);
        found.map(|(operation, _)| *operation).ok_or_else(|| word.not(expected))
    }

    /// Takes the next word if it names a store access rather than a lock operation.
    pub(super) fn access(&mut self) -> Option<String> {
        let word = self.peek().filter(|word| !name::is_operation(word.text))?;
        let name = point_name(word.text)?;
        self.place += 1;
        Some(name)
    }

    pub(super) fn name(&mut self) -> Result<String, ParsePlanError> {
        let expected = "the name of a point (percent-encoded, and not reserved)";
        let word = self.next(expected)?;
        point_name(word.text).ok_or_else(|| word.not(expected))
    }

    pub(super) fn span(&mut self) -> Result<Span, ParsePlanError> {
        let word = self.next("a length of time")?;
        let unit = self.next("`ns`, `us`, `ms`, `s` or `ttl`")?;
        let size = match unit.text {
            "ns" => 1,
            "us" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "ttl" | "ttls" => 0,
            _ => return Err(unit.not("`ns`, `us`, `ms`, `s` or `ttl`")),
        };
        if size == 0 {
            let millis = decimal(word.text, 1_000).filter(|it| *it <= u64::from(Span::MOST_MILLIS));
            let millis = millis.and_then(|millis| u32::try_from(millis).ok());
            return millis
                .map(Span::Ttls)
                .ok_or_else(|| word.not("a number of ttls up to 1000, with up to 3 decimals"));
        }
        let time = decimal(word.text, size).map(Duration::from_nanos);
        let time = time.filter(|time| *time <= Span::LONGEST);
        time.map(Span::Time).ok_or_else(|| word.not("a whole number of nanoseconds up to an hour"))
    }
}

/// The length of the first word: a sign, a number, or all of the text.
fn word_length(text: &str) -> usize {
    if text.starts_with(['+', '-']) {
        return 1;
    }
    if !text.starts_with(|letter: char| letter.is_ascii_digit()) {
        return text.len();
    }
    text.find(|letter: char| letter != '.' && !letter.is_ascii_digit()).unwrap_or(text.len())
}

/// A decimal number times `size`, if the result is whole.
fn decimal(text: &str, size: u64) -> Option<u64> {
    let (whole, part) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(whole) || !digits(part) || part.len() > 9 {
        return None;
    }
    let scale = 10_u64.pow(u32::try_from(part.len()).ok()?);
    let part = part.parse::<u64>().ok()?.checked_mul(size)?;
    let whole = whole.parse::<u64>().ok()?.checked_mul(size)?;
    if part % scale == 0 { whole.checked_add(part / scale) } else { None }
}

/// Decodes the name of a point, unless it is malformed or reserved.
fn point_name(word: &str) -> Option<String> {
    name::decode(word).filter(|name| !Point::is_reserved(name))
}
