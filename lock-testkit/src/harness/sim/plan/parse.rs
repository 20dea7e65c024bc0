//! A recursive-descent parser for fault plans. See `grammar.md` for the syntax.

use std::str::FromStr;

use super::{
    Action, Change, EVENTS, Fault, FaultPlan, Leg, MAX_PLAN_LEN, Point, RedisFault, Span, Trigger,
    lexer::{Targets, Token, Tokens},
};
use crate::{bom::strip_bom, harness::sim::MAX_CLIENTS};

/// An error from parsing a [`FaultPlan`], with the position of the first invalid token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid fault plan: line {line}, column {column}: {expected} is expected, not {found}")]
pub struct ParsePlanError {
    /// The line, from 1.
    pub line: usize,
    /// The column, from 1, in characters.
    pub column: usize,
    /// What the parser expected.
    pub expected: String,
    /// What it found instead, or the start of that if it is long.
    pub found: String,
}

impl FromStr for FaultPlan {
    type Err = ParsePlanError;

    fn from_str(text: &str) -> Result<Self, ParsePlanError> {
        let text = strip_bom(text).replace("\r\n", "\n");
        let mut lines = Vec::new();
        for (line, text) in text.split(['\n', '\r']).enumerate() {
            let text = text.split('#').next().unwrap_or_default();
            let mut column = 1;
            for part in text.split(';') {
                let mut tokens = Tokens::new(part, line + 1, column)?;
                column += part.chars().count() + 1;
                if let Some(first) = tokens.peek()
                    && !tokens.accept("nothing")
                {
                    if lines.len() == MAX_PLAN_LEN {
                        let expected = format!("the end of the plan after {MAX_PLAN_LEN} faults");
                        return Err(first.unexpected(expected));
                    }
                    lines.push(parse_line(&mut tokens)?);
                }
                tokens.require_end()?;
            }
        }

        Ok(Self::of(lines))
    }
}

impl FromStr for Fault {
    type Err = ParsePlanError;

    fn from_str(text: &str) -> Result<Self, ParsePlanError> {
        let mut tokens = Tokens::new(text, 1, 1)?;
        let line = parse_line(&mut tokens)?;
        tokens.require_end().map(|()| line)
    }
}

const ACTIONS: &str = "`pause`, `crash`, `partition`, `lose`, `delay`, `reorder`, `duplicate`, `restart`, `failover`, `unconfirm`, `step`, `skew`, `cancel`, `overlap`, `only`, `start`, `shut down` or a fault of Redis";

/// Parses one fault with its trigger and modifiers.
fn parse_line(tokens: &mut Tokens<'_>) -> Result<Fault, ParsePlanError> {
    let mut line = match RedisFault::parse(tokens)? {
        Some((fault, span)) => with_trigger(tokens, Action::Redis(fault, span))?,
        None => parse_fault(tokens)?,
    };
    if matches!(line.what, Action::Only(_) | Action::Start(_)) {
        return Ok(line);
    }

    if !matches!(line.when, Trigger::At(_)) && tokens.accept("from") {
        line.from = tokens.span()?;
    }
    // A message fault can't be postponed, because its message would already be gone.
    if line.what.change().is_none() && tokens.accept("plus") {
        line.plus = tokens.span()?;
    }
    Ok(line)
}

/// Parses a fault that is not a [`RedisFault`], with its trigger.
fn parse_fault(tokens: &mut Tokens<'_>) -> Result<Fault, ParsePlanError> {
    let what = match tokens.next(ACTIONS)?.text {
        "pause" => {
            let who = tokens.who(Targets::ClientsOrServer)?;
            tokens.require("for")?;
            Action::Pause { who, span: tokens.span()? }
        }
        "block" => Action::Block(tokens.who(Targets::Clients)?, tokens.span_after("for")?),
        "crash" => {
            let who = tokens.who(Targets::Clients)?;
            Action::Crash {
                who,
                down: if tokens.accept("for") { Some(tokens.span()?) } else { None },
            }
        }
        "partition" => {
            let who = tokens.who(Targets::ClientsOrServer)?;
            tokens.require("for")?;
            Action::Partition { who, span: tokens.span()? }
        }
        change @ ("lose" | "delay" | "reorder" | "duplicate") => {
            return parse_message_fault(tokens, change);
        }
        verb @ ("cancel" | "overlap") => return parse_ask_fault(tokens, verb),
        "restart" => {
            tokens.require("server")?;
            let data = match tokens.next("`with` or `without`")? {
                Token { text: "with", .. } => true,
                Token { text: "without", .. } => false,
                other => return Err(other.unexpected("`with` or `without`")),
            };
            tokens.require("data")?;
            Action::Restart { data, down: tokens.optional_duration()? }
        }
        "failover" => {
            tokens.require("server")?;
            tokens.require("losing")?;
            let lost = tokens.number("how many operations", 0, 1_000)?;
            let _plural = tokens.accept("operations") || tokens.accept("operation");
            Action::Failover { lost, down: tokens.optional_duration()? }
        }
        "unconfirm" => tokens.require("holder").map(|()| Action::Unconfirm)?,
        "only" => {
            let clients = tokens.number("how many clients", 1, MAX_CLIENTS)?;
            if !tokens.accept("client") {
                tokens.require("clients")?;
            }
            return Ok(Fault::only(clients));
        }
        "start" => {
            const STARTERS: &str = "`client` or `all clients`";
            let token = tokens.next(STARTERS)?;
            if !matches!(token.text, "client" | "all") {
                return Err(token.unexpected(STARTERS));
            }
            tokens.back();
            let who = tokens.who(Targets::Clients)?;
            return Ok(Fault::new(Action::Start(who), Trigger::At(tokens.span_after("at")?)));
        }
        "shut" => {
            tokens.require("down")?;
            Action::ShutDown(tokens.who(Targets::Clients)?, tokens.span_after("within")?)
        }
        "step" => {
            let who = tokens.clock_of()?;
            let back = tokens.accept_minus();
            Action::Step { who, back, by: tokens.span()? }
        }
        "skew" => {
            let who = tokens.clock_of()?;
            let is_negative = tokens.accept_minus();
            let ppm = tokens.number("how many ppm", 0, 500_000)?;
            let ppm = i32::try_from(ppm).unwrap_or(0);
            tokens.require("ppm")?;
            Action::Skew { who, ppm: if is_negative { -ppm } else { ppm } }
        }
        _ => return Err(tokens.back().unexpected(ACTIONS)),
    };

    with_trigger(tokens, what)
}

fn with_trigger(tokens: &mut Tokens<'_>, what: Action) -> Result<Fault, ParsePlanError> {
    let when = parse_trigger(tokens, what.targets_holder())?;
    Ok(Fault::new(what, when))
}

/// Parses the rest of a fault such as `lose reply of renewal 2 of client 1`.
fn parse_message_fault(tokens: &mut Tokens<'_>, change: &str) -> Result<Fault, ParsePlanError> {
    let leg = match tokens.next("`request` or `reply`")? {
        Token { text: "request", .. } => Leg::Request,
        Token { text: "reply", .. } => Leg::Reply,
        other => return Err(other.unexpected("`request` or `reply`")),
    };
    tokens.require("of")?;
    let when = parse_request(tokens, change)?;

    let mut by = || {
        tokens.require("by")?;
        tokens.span()
    };
    let change = match change {
        "lose" => Change::Lose,
        "delay" => Change::Delay(by()?),
        "reorder" => Change::Reorder(by()?),
        _ => Change::Duplicate(by()?),
    };
    Ok(Fault::new(Action::Message { leg, change }.at(&when), when))
}

/// Parses the rest of `cancel ask 2 of client 1` or `overlap ask 1 after 10ms`.
fn parse_ask_fault(tokens: &mut Tokens<'_>, verb: &str) -> Result<Fault, ParsePlanError> {
    tokens.require("ask")?;
    let when = parse_occurrence(tokens, Point::Ask)?;

    let after = tokens.accept("after").then(|| tokens.span()).transpose()?;
    let what = match verb {
        "cancel" => Action::Cancel(after),
        _ => Action::Overlap(after.unwrap_or(Span::ZERO)),
    };
    Ok(Fault::new(what, when))
}

/// Parses the `[N] [of client C]` that follows a point.
fn parse_occurrence(tokens: &mut Tokens<'_>, point: Point) -> Result<Trigger, ParsePlanError> {
    Ok(Trigger::Point { point, nth: tokens.nth()?, client: tokens.client("of")? })
}

/// Parses the request that a message fault targets: a lock operation or, for `lose` and `delay`, a
/// store access.
fn parse_request(tokens: &mut Tokens<'_>, change: &str) -> Result<Trigger, ParsePlanError> {
    if matches!(change, "lose" | "delay")
        && let Some(name) = tokens.access()
    {
        return parse_occurrence(tokens, Point::of(&name));
    }

    let operation = tokens.operation()?;
    Ok(Trigger::Message { operation, nth: tokens.nth()?, client: tokens.client("of")? })
}

/// Parses a trigger, which defaults to the start of the run. A fault that targets `holder` needs
/// one, because nobody holds a lease at the start.
fn parse_trigger(tokens: &mut Tokens<'_>, targets_holder: bool) -> Result<Trigger, ParsePlanError> {
    const WHEN: &str = "`at`, `after`, `before`, `while`, `on` or the end";
    let token = match tokens.peek() {
        None if targets_holder => {
            tokens.next("`at`, `after` or `before`, when there is a holder,")?
        }
        None => return Ok(Trigger::At(Span::ZERO)),
        Some(token) => token,
    };

    match token.text {
        "at" => {
            tokens.require("at")?;
            let is_time =
                tokens.peek().is_some_and(|token| token.text.starts_with(char::is_numeric));
            if is_time {
                return Ok(Trigger::At(tokens.span()?));
            }
            let operation = tokens.operation()?;
            Ok(Trigger::Message { operation, nth: tokens.nth()?, client: tokens.client("of")? })
        }
        "after" => {
            tokens.require("after")?;
            tokens.require("grant")?;
            Ok(Trigger::Grant { nth: tokens.nth()?, client: tokens.client("to")? })
        }
        "before" => {
            tokens.require("before")?;
            let name = tokens.name()?;
            parse_occurrence(tokens, Point::of(&name))
        }
        "while" => {
            tokens.require("while")?;
            tokens.require("sending")?;
            let name = tokens.name()?;
            parse_occurrence(tokens, Point::Sending(name))
        }
        "on" => {
            tokens.require("on")?;
            let expected = EVENTS.map(|event| format!("`{event}`")).join(", ");
            let token = tokens.next(&expected)?;
            let event = EVENTS.into_iter().find(|event| *event == token.text);
            parse_occurrence(tokens, Point::Event(event.ok_or_else(|| token.unexpected(expected))?))
        }
        _ => Err(token.unexpected(WHEN)),
    }
}
