//! Formats fault plans in the syntax that the parser accepts.

mod redis;

use std::fmt;

use super::{Action, Change, Fault, FaultPlan, Leg, Point, Span, Trigger, Who, name};

impl fmt::Display for FaultPlan {
    /// Writes the faults on one line, separated by semicolons. An empty plan is `nothing`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("nothing");
        }

        for (index, fault) in self.faults.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{fault}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { what, when, from, plus } = self;

        let request = Request(when);
        match what {
            Action::Only(_) => write!(f, "{what}"),
            Action::Cancel(None) => write!(f, "{what} {request}"),
            Action::Cancel(Some(span)) | Action::Overlap(span) => {
                write!(f, "{what} {request} after {span}")
            }
            Action::Message { change: Change::Lose, .. } => write!(f, "{what} of {request}"),
            Action::Think(span)
            | Action::Latency(span)
            | Action::Message {
                change: Change::Delay(span) | Change::Reorder(span) | Change::Duplicate(span),
                ..
            } => write!(f, "{what} of {request} by {span}"),
            _ => write!(f, "{what} {when}"),
        }?;

        for (word, span) in [("from", from), ("plus", plus)] {
            if *span != Span::ZERO {
                write!(f, " {word} {span}")?;
            }
        }
        Ok(())
    }
}

/// Writes the part of a line that precedes its trigger.
impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pause { who, span } => write!(f, "pause {who} for {span}"),
            Self::Unconfirm => f.write_str("unconfirm holder"),
            Self::Crash { who, down: None } => write!(f, "crash {who}"),
            Self::Crash { who, down: Some(down) } => write!(f, "crash {who} for {down}"),
            Self::Partition { who, span } => write!(f, "partition {who} for {span}"),
            Self::Message { leg, change } => write!(f, "{} {}", change.word(), leg.word()),
            Self::Restart { data, down } => {
                let data = if *data { "with" } else { "without" };
                write!(f, "restart server {data} data for {down}")
            }
            Self::Failover { lost, down } => {
                write!(f, "failover server losing {lost} operations for {down}")
            }
            Self::Step { who, back, by } => {
                write!(f, "step clock of {who} by {}{by}", if *back { "-" } else { "+" })
            }
            Self::Skew { who, ppm } => write!(f, "skew clock of {who} by {ppm} ppm"),
            Self::Only(1) => f.write_str("only 1 client"),
            Self::Only(clients) => write!(f, "only {clients} clients"),
            Self::Start(who) => write!(f, "start {who}"),
            Self::ShutDown(who, span) => write!(f, "shut down {who} within {span}"),
            Self::Think(_) => f.write_str("delay request"),
            Self::Latency(_) => f.write_str("delay reply"),
            Self::Overlap(_) => f.write_str("overlap"),
            Self::Cancel(_) => f.write_str("cancel"),
            Self::Block(who, span) => write!(f, "block {who} for {span}"),
            Self::Redis(fault, span) => redis::write_fault(f, fault, *span),
        }
    }
}

/// Displays a trigger as the request that it matches, such as `renewal 2 of client 1`.
struct Request<'a>(&'a Trigger);

impl fmt::Display for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Trigger::Message { operation, nth, client } => {
                write!(f, "{} {nth}", operation.word())?;
                write_client(f, "of", *client)
            }
            Trigger::Point { point, nth, client } => {
                write!(f, "{} {nth}", name::encode_access(&point.name()))?;
                write_client(f, "of", *client)
            }
            // A message fault with any other trigger never fires, but must still be printable.
            other => write!(f, "request {other}"),
        }
    }
}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(span) => write!(f, "at {span}"),
            Self::Grant { nth, client } => {
                write!(f, "after grant {nth}")?;
                write_client(f, "to", *client)
            }
            Self::Message { .. } => write!(f, "at {}", Request(self)),
            Self::Point { point, nth, client } => {
                match point {
                    Point::Event(event) => write!(f, "on {event} {nth}"),
                    Point::Sending(access) => {
                        write!(f, "while sending {} {nth}", name::encode(access))
                    }
                    _ => write!(f, "before {} {nth}", name::encode(&point.name())),
                }?;
                write_client(f, "of", *client)
            }
        }
    }
}

fn write_client(f: &mut fmt::Formatter<'_>, preposition: &str, client: Option<u32>) -> fmt::Result {
    client.map_or(Ok(()), |client| write!(f, " {preposition} client {client}"))
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Holder => f.write_str("holder"),
            Self::Client(number) => write!(f, "client {number}"),
            Self::Clients => f.write_str("all clients"),
            Self::Server => f.write_str("server"),
        }
    }
}

impl Leg {
    const fn word(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Reply => "reply",
        }
    }
}

impl Change {
    const fn word(self) -> &'static str {
        match self {
            Self::Lose => "lose",
            Self::Delay(_) => "delay",
            Self::Reorder(_) => "reorder",
            Self::Duplicate(_) => "duplicate",
        }
    }
}
