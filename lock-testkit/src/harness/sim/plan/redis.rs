//! The faults that exist only on simulated Redis, and their parser.

use super::{
    Change, Leg, ParsePlanError, Span, Who,
    lexer::{Targets, Tokens},
};

/// A fault of the simulated Redis servers or their network.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RedisFault {
    /// The process stops, and restarts when the fault ends. `silently` simulates a power loss,
    /// which closes no connections.
    Stop {
        place: Place,
        keeps: Keeps,
        silently: bool,
    },
    /// The process is suspended, and its connections stay open.
    Freeze(Place),
    /// Each command takes this long.
    Starve(Place, Span),
    /// Each command is rejected with a hosting provider's quota error.
    Throttle(Place),
    /// Commands that may write wait, as after `CLIENT PAUSE WRITE`.
    HoldWrites(Place),
    RefuseLogins(Place),
    /// The Nth script that each of these clients sends from now on is rejected.
    RefuseScript(u32, Who),
    Flush(Place),
    FlushScripts(Place),
    /// A replica takes over from a primary that still runs.
    Promote(Place),
    /// The primary stops, and when the fault is over a replica takes over without its last writes.
    FailOver {
        lost: u32,
    },
    /// A slot of a Cluster migrates to this primary, and is there when the fault is over.
    Move {
        slot: u16,
        to: Place,
    },
    /// No message passes between these and all others.
    Isolate(Vec<Place>),
    Cut {
        from: Vec<Place>,
        to: Vec<Place>,
        both_ways: bool,
    },
    /// Each message of these clients takes up to this much longer.
    Slow(Who, Span),
    /// The connections of these clients are reset: those with subscriptions, or the others.
    Reset {
        who: Who,
        subscriptions: bool,
    },
    /// The open connections of these clients acknowledge all data, but deliver none.
    Mute(Who),
    /// A message fault, applied to the TCP connections of the client that triggered it.
    Message(Leg, Change),
}

/// Which data a server has when it starts again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Keeps {
    Everything,
    Nothing,
    /// Everything except the writes made within this time before it stopped.
    AllBut(Span),
}

/// The hosts that a fault targets. Numbers start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Place {
    Clients(Who),
    /// The primary of this shard. Without a number, that of the shard which last changed a lock.
    Server(Option<u32>),
    /// The server that was last replaced as a primary.
    OldServer,
    /// One of the servers that are not currently primaries.
    Replica(u32),
    Sentinel(u32),
    /// All servers and Sentinels.
    Servers,
}

/// The events that an `on EVENT` trigger can name.
pub(crate) const EVENTS: [&str; 7] =
    ["connection", "command", "heartbeat", "reclaim", "handoff", "opening", "promotion"];

impl RedisFault {
    /// Returns the groups of hosts that the fault names. It has no effect if any group is empty.
    pub(crate) fn groups(&self) -> Vec<Vec<Place>> {
        match *self {
            Self::Stop { place, .. }
            | Self::Freeze(place)
            | Self::Starve(place, _)
            | Self::Throttle(place)
            | Self::HoldWrites(place)
            | Self::RefuseLogins(place)
            | Self::Flush(place)
            | Self::FlushScripts(place)
            | Self::Promote(place)
            | Self::Move { to: place, .. } => vec![vec![place]],
            Self::Isolate(ref places) => vec![places.clone()],
            Self::Cut { ref from, ref to, .. } => vec![from.clone(), to.clone()],
            Self::Slow(who, _)
            | Self::RefuseScript(_, who)
            | Self::Mute(who)
            | Self::Reset { who, .. } => {
                vec![vec![Place::Clients(who)]]
            }
            Self::FailOver { .. } | Self::Message(..) => Vec::new(),
        }
    }

    /// Parses a Redis fault and its duration. Returns `None` and consumes nothing if the next token
    /// does not begin one.
    pub(super) fn parse(tokens: &mut Tokens<'_>) -> Result<Option<(Self, Span)>, ParsePlanError> {
        let fault = match tokens.next("a fault")?.text {
            "stop" => {
                let place = parse_server(tokens)?;
                let silently = tokens.accept("silently");
                let span = tokens.optional_duration()?;
                return Ok(Some((
                    Self::Stop { place, keeps: parse_keeps(tokens)?, silently },
                    span,
                )));
            }
            "freeze" => Self::Freeze(parse_server(tokens)?),
            "starve" => Self::Starve(parse_server(tokens)?, tokens.span_after("by")?),
            "throttle" => Self::Throttle(parse_server(tokens)?),
            "hold" => {
                tokens.require("writes")?;
                tokens.require("of")?;
                Self::HoldWrites(parse_server(tokens)?)
            }
            "refuse" if tokens.accept("script") => {
                let number = tokens.number("a number", 1, 999)?;
                tokens.require("of")?;
                let who = tokens.who(Targets::Clients)?;
                return Ok(Some((Self::RefuseScript(number, who), Span::ZERO)));
            }
            "refuse" => {
                tokens.require("logins")?;
                tokens.require("of")?;
                Self::RefuseLogins(parse_server(tokens)?)
            }
            "flush" if tokens.accept("scripts") => {
                tokens.require("of")?;
                return Ok(Some((Self::FlushScripts(parse_server(tokens)?), Span::ZERO)));
            }
            "flush" => return Ok(Some((Self::Flush(parse_server(tokens)?), Span::ZERO))),
            "promote" => {
                tokens.require("replica")?;
                tokens.require("of")?;
                return Ok(Some((
                    Self::Promote(parse_server(tokens)?),
                    tokens.optional_duration()?,
                )));
            }
            "move" => {
                tokens.require("slot")?;
                let slot = u16::try_from(tokens.number("a slot", 0, 16_383)?).unwrap_or(0);
                tokens.require("to")?;
                Self::Move { slot, to: parse_server(tokens)? }
            }
            "isolate" => Self::Isolate(parse_places(tokens)?),
            "cut" => {
                let both_ways = tokens.accept("between");
                if !both_ways {
                    tokens.require("from")?;
                }
                let from = parse_places(tokens)?;
                tokens.require(if both_ways { "and" } else { "to" })?;
                Self::Cut { from, to: parse_places(tokens)?, both_ways }
            }
            "slow" => Self::Slow(tokens.who(Targets::Clients)?, tokens.span_after("by")?),
            "mute" => return Ok(Some((Self::Mute(tokens.who(Targets::Clients)?), Span::ZERO))),
            verb @ ("disconnect" | "unsubscribe") => {
                let who = tokens.who(Targets::Clients)?;
                let reset = Self::Reset { who, subscriptions: verb == "unsubscribe" };
                return Ok(Some((reset, Span::ZERO)));
            }
            _ => {
                tokens.back();
                return Ok(None);
            }
        };

        // The faults that did not return above require a duration.
        Ok(Some((fault, tokens.span_after("for")?)))
    }
}

fn parse_keeps(tokens: &mut Tokens<'_>) -> Result<Keeps, ParsePlanError> {
    const KEEPS: &str = "`nothing` or `all but`";
    if !tokens.accept("keeping") {
        return Ok(Keeps::Everything);
    }

    let token = tokens.next(KEEPS)?;
    match token.text {
        "nothing" => Ok(Keeps::Nothing),
        "all" => tokens.span_after("but").map(Keeps::AllBut),
        _ => Err(token.unexpected(KEEPS)),
    }
}

fn parse_server(tokens: &mut Tokens<'_>) -> Result<Place, ParsePlanError> {
    const SERVER: &str = "`server`, `old server`, `replica` or `sentinel`";
    let token = tokens.next(SERVER)?;
    let numbered = tokens.peek().is_some_and(|next| next.text.starts_with(char::is_numeric));
    let mut number = || tokens.number("a number", 1, 9);

    match token.text {
        "server" => numbered.then(number).transpose().map(Place::Server),
        "replica" => number().map(Place::Replica),
        "sentinel" => number().map(Place::Sentinel),
        "old" => tokens.require("server").map(|()| Place::OldServer),
        _ => Err(token.unexpected(SERVER)),
    }
}

/// Parses a list of hosts joined by `+`.
fn parse_places(tokens: &mut Tokens<'_>) -> Result<Vec<Place>, ParsePlanError> {
    let mut places = Vec::new();
    while places.is_empty() || tokens.accept("+") {
        places.push(match tokens.peek().map(|token| token.text) {
            Some("holder" | "client" | "all") => Place::Clients(tokens.who(Targets::Clients)?),
            _ if tokens.accept("servers") => Place::Servers,
            _ => parse_server(tokens)?,
        });
    }
    Ok(places)
}
