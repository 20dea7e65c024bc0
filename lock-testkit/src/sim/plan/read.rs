//! Reads plans from text.

use std::str::FromStr;

use super::{
    ASK, Action, Change, EVENTS, Fault, FaultPlan, Leg, Line, ON, RedisFault, SENDING, Span,
    Trigger, What, Who,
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
        let mut faults = Vec::new();
        for (line, text) in text.replace("\r\n", "\n").split(['\n', '\r']).enumerate() {
            let text = text.split('#').next().unwrap_or_default();
            let mut column = 1;
            for part in text.split(';') {
                let mut words = Words::of(part, line + 1, column);
                column += part.chars().count() + 1;
                if words.peek().is_some() && !words.take("nothing") {
                    faults.push(self::line(&mut words)?.into_fault(part));
                }
                words.end()?;
            }
        }
        Ok(Self { faults })
    }
}

const ACTIONS: &str = "`pause`, `crash`, `partition`, `lose`, `delay`, `reorder`, `duplicate`, `restart`, `failover`, `unconfirm`, `step`, `skew`, `cancel`, `overlap`, `only` or a fault of Redis";

pub(super) fn line(words: &mut Words<'_>) -> Result<Line, ParsePlanError> {
    let what = if words.take("block") {
        Some(What::Block(words.who(&[Part::Clients])?, words.after("for")?))
    } else {
        RedisFault::read(words)?.map(|(fault, span)| What::Redis(fault, span))
    };
    let mut line = match what {
        Some(what) => {
            let when = trigger(words, what.is_of_holder())?;
            Line { what, when, from: Span::ZERO, plus: Span::ZERO }
        }
        None => match fault(words)? {
            only if only.client_limit().is_some() => return Ok(Line::of(only)),
            fault => Line::of(fault),
        },
    };
    if !matches!(line.when, Trigger::At(_)) && words.take("from") {
        line.from = words.span()?;
    }
    // A message is gone by then.
    if !matches!(line.what, What::Action(Action::Message { .. })) && words.take("plus") {
        line.plus = words.span()?;
    }
    Ok(line)
}

fn fault(words: &mut Words<'_>) -> Result<Fault, ParsePlanError> {
    let action = match words.next(ACTIONS)?.text {
        "pause" => {
            let who = words.who(&[Part::Clients, Part::Server])?;
            words.word("for")?;
            Action::Pause { who, span: words.span()? }
        }
        "crash" => {
            let who = words.who(&[Part::Clients])?;
            Action::Crash { who, down: if words.take("for") { Some(words.span()?) } else { None } }
        }
        "partition" => {
            let who = words.who(&[Part::Clients, Part::Server])?;
            words.word("for")?;
            Action::Partition { who, span: words.span()? }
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
            Action::Restart { data, down: words.down()? }
        }
        "failover" => {
            words.word("server")?;
            words.word("losing")?;
            let lost = words.number("how many operations", 0, 1_000)?;
            let _plural = words.take("operations") || words.take("operation");
            Action::Failover { lost, down: words.down()? }
        }
        "unconfirm" => words.word("holder").map(|()| Action::UNCONFIRM)?,
        "only" => {
            let clients = words.number("how many clients", 1, 1_000)?;
            if !words.take("client") {
                words.word("clients")?;
            }
            return Ok(Fault::only(clients));
        }
        "step" => {
            let who = words.clock_of()?;
            let back = words.sign();
            Action::Step { who, back, by: words.span()? }
        }
        "skew" => {
            let who = words.clock_of()?;
            let back = words.sign();
            let ppm = words.number("how many ppm", 0, 500_000)?;
            let ppm = i32::try_from(ppm).unwrap_or(0);
            words.word("ppm")?;
            Action::Skew { who, ppm: if back { -ppm } else { ppm } }
        }
        _ => return Err(words.back().not(ACTIONS)),
    };
    Ok(Fault { action, when: trigger(words, action.who() == Some(Who::Holder))? })
}

/// `lose reply of renewal 2 of client 1`, `delay request of acquire by 2s`, `lose reply of write`.
fn message(words: &mut Words<'_>, change: &str) -> Result<Fault, ParsePlanError> {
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
    Ok(Fault { action: Action::Message { leg, change }, when })
}

/// `cancel ask 2 of client 1`, `overlap ask 1 after 10ms`.
fn of_user(words: &mut Words<'_>, verb: &str) -> Result<Fault, ParsePlanError> {
    words.word(ASK)?;
    let when =
        Trigger::Point { name: ASK.to_owned(), nth: words.nth()?, client: words.client("of")? };
    let change = match verb {
        "cancel" if words.take("after") => Change::Duplicate(words.span()?),
        "cancel" => Change::Lose,
        _ => Change::Reorder(if words.take("after") { words.span()? } else { Span::ZERO }),
    };
    Ok(Fault { action: Action::Message { leg: Leg::Reply, change }, when })
}

/// Reads which request is meant: one to the lock server or, for `lose` and `delay`, also one to a
/// store.
fn request(words: &mut Words<'_>, change: &str) -> Result<Trigger, ParsePlanError> {
    if matches!(change, "lose" | "delay")
        && let Some(name) = words.access()
    {
        return Ok(Trigger::Point { name, nth: words.nth()?, client: words.client("of")? });
    }
    let operation = words.operation()?;
    Ok(Trigger::Message { operation, nth: words.nth()?, client: words.client("of")? })
}

/// Reads when the fault happens: at the start, if there are no more words. A fault of `holder`
/// can't happen at the start, because nobody holds a lease yet.
fn trigger(words: &mut Words<'_>, holder: bool) -> Result<Trigger, ParsePlanError> {
    const WHEN: &str = "`at`, `after`, `before`, `while`, `on` or the end";
    let word = match words.peek() {
        None if holder => words.next("`at`, `after` or `before`, when there is a holder,")?,
        None => return Ok(Trigger::At(Span::ZERO)),
        Some(word) => word,
    };
    match word.text {
        "at" => {
            words.word("at")?;
            let time = words.peek().is_some_and(|word| word.text.starts_with(char::is_numeric));
            if time {
                return Ok(Trigger::At(words.span()?));
            }
            let operation = words.operation()?;
            Ok(Trigger::Message { operation, nth: words.nth()?, client: words.client("of")? })
        }
        "after" => {
            words.word("after")?;
            words.word("grant")?;
            Ok(Trigger::Grant { nth: words.nth()?, client: words.client("to")? })
        }
        "before" => {
            words.word("before")?;
            let name = words.name()?;
            Ok(Trigger::Point { name, nth: words.nth()?, client: words.client("of")? })
        }
        "while" => {
            words.word("while")?;
            words.word("sending")?;
            let name = format!("{SENDING}{}", words.name()?);
            Ok(Trigger::Point { name, nth: words.nth()?, client: words.client("of")? })
        }
        "on" => {
            words.word("on")?;
            let expected = EVENTS.map(|event| format!("`{event}`")).join(", ");
            let event = words.next(&expected)?;
            if !EVENTS.contains(&event.text) {
                return Err(event.not(expected));
            }
            let name = format!("{ON}{}", event.text);
            Ok(Trigger::Point { name, nth: words.nth()?, client: words.client("of")? })
        }
        _ => Err(word.not(WHEN)),
    }
}
