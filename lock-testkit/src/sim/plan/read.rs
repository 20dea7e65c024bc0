//! Reads plans from text.

use std::str::FromStr;

use super::{
    Change, EVENTS, FaultPlan, Leg, Line, Point, RedisFault, Span, What, When,
    words::{Part, Word, Words},
};

/// Why a text is not a fault plan, and where its first mistake is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no fault plan: line {line}, column {column}: {expected} is expected, not {found}")]
pub struct ParsePlanError {
    /// The line, from 1.
    pub line: usize,
    /// The column, from 1, in characters.
    pub column: usize,
    /// What is expected there.
    pub expected: String,
    /// What is there.
    pub found: String,
}

impl FromStr for FaultPlan {
    type Err = ParsePlanError;

    fn from_str(text: &str) -> Result<Self, ParsePlanError> {
        let mut lines = Vec::new();
        for (line, text) in text.replace("\r\n", "\n").split(['\n', '\r']).enumerate() {
            let text = text.split('#').next().unwrap_or_default();
            let mut column = 1;
            for part in text.split(';') {
                let mut words = Words::of(part, line + 1, column);
                column += part.chars().count() + 1;
                if words.peek().is_some() && !words.take("nothing") {
                    lines.push(self::line(&mut words, part)?);
                }
                words.end()?;
            }
        }
        Ok(Self::of(lines))
    }
}

impl FromStr for Line {
    type Err = ParsePlanError;

    fn from_str(text: &str) -> Result<Self, ParsePlanError> {
        let mut words = Words::of(text, 1, 1);
        let line = line(&mut words, text)?;
        words.end().map(|()| line)
    }
}

const ACTIONS: &str = "`pause`, `crash`, `partition`, `lose`, `delay`, `reorder`, `duplicate`, `restart`, `failover`, `unconfirm`, `step`, `skew`, `cancel`, `overlap`, `only`, `start`, `shut down` or a fault of Redis";

/// Reads the line that has this text.
fn line(words: &mut Words<'_>, text: &str) -> Result<Line, ParsePlanError> {
    let mut line = match RedisFault::read(words)? {
        Some((fault, span)) => with_moment(words, What::Redis(fault, span))?,
        None => fault(words)?,
    };
    if matches!(line.what, What::Only(_) | What::Start(_)) {
        return Ok(line);
    }
    if !matches!(line.when, When::At(_)) && words.take("from") {
        line.from = words.span()?;
    }
    // A message is gone by then.
    if line.what.change().is_none() && words.take("plus") {
        line.plus = words.span()?;
    }
    if line.is_kept_as_text() {
        line.text = Some(text.split_whitespace().collect::<Vec<_>>().join(" "));
    }
    Ok(line)
}

fn fault(words: &mut Words<'_>) -> Result<Line, ParsePlanError> {
    let what = match words.next(ACTIONS)?.text {
        "pause" => {
            let who = words.who(&[Part::Clients, Part::Server])?;
            words.word("for")?;
            What::Pause { who, span: words.span()? }
        }
        "block" => What::Block(words.who(&[Part::Clients])?, words.after("for")?),
        "crash" => {
            let who = words.who(&[Part::Clients])?;
            What::Crash { who, down: if words.take("for") { Some(words.span()?) } else { None } }
        }
        "partition" => {
            let who = words.who(&[Part::Clients, Part::Server])?;
            words.word("for")?;
            What::Partition { who, span: words.span()? }
        }
        change @ ("lose" | "delay" | "reorder" | "duplicate") => return message(words, change),
        verb @ ("cancel" | "overlap") => return of_user(words, verb),
        "restart" => {
            words.word("server")?;
            let data = match words.next("`with` or `without`")? {
                Word { text: "with", .. } => true,
                Word { text: "without", .. } => false,
                other => return Err(other.not("`with` or `without`")),
            };
            words.word("data")?;
            What::Restart { data, down: words.down()? }
        }
        "failover" => {
            words.word("server")?;
            words.word("losing")?;
            let lost = words.number("how many operations", 0, 1_000)?;
            let _plural = words.take("operations") || words.take("operation");
            What::Failover { lost, down: words.down()? }
        }
        "unconfirm" => words.word("holder").map(|()| What::Unconfirm)?,
        "only" => {
            let clients = words.number("how many clients", 1, 1_000)?;
            if !words.take("client") {
                words.word("clients")?;
            }
            return Ok(Line::only(clients));
        }
        "start" => {
            const STARTERS: &str = "`client` or `all clients`";
            let word = words.next(STARTERS)?;
            if !matches!(word.text, "client" | "all") {
                return Err(word.not(STARTERS));
            }
            words.back();
            let who = words.who(&[Part::Clients])?;
            return Ok(Line::new(What::Start(who), When::At(words.after("at")?)));
        }
        "shut" => {
            words.word("down")?;
            What::ShutDown(words.who(&[Part::Clients])?, words.after("within")?)
        }
        "step" => {
            let who = words.clock_of()?;
            let back = words.sign();
            What::Step { who, back, by: words.span()? }
        }
        "skew" => {
            let who = words.clock_of()?;
            let back = words.sign();
            let ppm = words.number("how many ppm", 0, 500_000)?;
            let ppm = i32::try_from(ppm).unwrap_or(0);
            words.word("ppm")?;
            What::Skew { who, ppm: if back { -ppm } else { ppm } }
        }
        _ => return Err(words.back().not(ACTIONS)),
    };
    with_moment(words, what)
}

fn with_moment(words: &mut Words<'_>, what: What) -> Result<Line, ParsePlanError> {
    let when = trigger(words, what.is_of_holder())?;
    Ok(Line::new(what, when))
}

/// `lose reply of renewal 2 of client 1`, `delay request of acquire by 2s`, `lose reply of write`.
fn message(words: &mut Words<'_>, change: &str) -> Result<Line, ParsePlanError> {
    let leg = match words.next("`request` or `reply`")? {
        Word { text: "request", .. } => Leg::Request,
        Word { text: "reply", .. } => Leg::Reply,
        other => return Err(other.not("`request` or `reply`")),
    };
    words.word("of")?;
    let when = request(words, change)?;
    let mut by = || {
        words.word("by")?;
        words.span()
    };
    let change = match change {
        "lose" => Change::Lose,
        "delay" => Change::Delay(by()?),
        "reorder" => Change::Reorder(by()?),
        _ => Change::Duplicate(by()?),
    };
    Ok(Line::new(What::Message { leg, change }.at(&when), when))
}

/// `cancel ask 2 of client 1`, `overlap ask 1 after 10ms`.
fn of_user(words: &mut Words<'_>, verb: &str) -> Result<Line, ParsePlanError> {
    words.word("ask")?;
    let when = arrival(words, Point::Ask)?;
    let after = words.take("after").then(|| words.span()).transpose()?;
    let what = match verb {
        "cancel" => What::Cancel(after),
        _ => What::Overlap(after.unwrap_or(Span::ZERO)),
    };
    Ok(Line::new(what, when))
}

/// Reads which arrival at this point is meant: `[N] [of client C]`.
fn arrival(words: &mut Words<'_>, point: Point) -> Result<When, ParsePlanError> {
    Ok(When::Point { point, nth: words.nth()?, client: words.client("of")? })
}

/// Reads which request is meant: one to the lock server or, for `lose` and `delay`, also one to a
/// store.
fn request(words: &mut Words<'_>, change: &str) -> Result<When, ParsePlanError> {
    if matches!(change, "lose" | "delay")
        && let Some(name) = words.access()
    {
        return arrival(words, Point::of(&name));
    }
    let operation = words.operation()?;
    Ok(When::Message { operation, nth: words.nth()?, client: words.client("of")? })
}

/// Reads when the fault happens: at the start, if there are no more words. A fault of `holder`
/// can't happen at the start, because nobody holds a lease yet.
fn trigger(words: &mut Words<'_>, holder: bool) -> Result<When, ParsePlanError> {
    const WHEN: &str = "`at`, `after`, `before`, `while`, `on` or the end";
    let word = match words.peek() {
        None if holder => words.next("`at`, `after` or `before`, when there is a holder,")?,
        None => return Ok(When::At(Span::ZERO)),
        Some(word) => word,
    };
    match word.text {
        "at" => {
            words.word("at")?;
            let time = words.peek().is_some_and(|word| word.text.starts_with(char::is_numeric));
            if time {
                return Ok(When::At(words.span()?));
            }
            let operation = words.operation()?;
            Ok(When::Message { operation, nth: words.nth()?, client: words.client("of")? })
        }
        "after" => {
            words.word("after")?;
            words.word("grant")?;
            Ok(When::Grant { nth: words.nth()?, client: words.client("to")? })
        }
        "before" => {
            words.word("before")?;
            let name = words.name()?;
            arrival(words, Point::of(&name))
        }
        "while" => {
            words.word("while")?;
            words.word("sending")?;
            let name = words.name()?;
            arrival(words, Point::Sending(name))
        }
        "on" => {
            words.word("on")?;
            let expected = EVENTS.map(|event| format!("`{event}`")).join(", ");
            let word = words.next(&expected)?;
            let event = EVENTS.into_iter().find(|event| *event == word.text);
            arrival(words, Point::Event(event.ok_or_else(|| word.not(expected))?))
        }
        _ => Err(word.not(WHEN)),
    }
}
