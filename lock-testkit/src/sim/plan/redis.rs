//! The faults that only a simulated Redis has, and their words.

use super::{
    Change, Leg, ParsePlanError, Span, Who,
    words::{Part, Words},
};

/// What goes wrong with a simulated Redis, or on the way to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RedisFault {
    /// The process ends, and starts again when the fault is over. `silently`: its host loses its
    /// power, so that no connection is closed.
    Stop {
        place: Place,
        keeps: Keeps,
        silently: bool,
    },
    Freeze(Place),
    /// Each command takes this long.
    Starve(Place, Span),
    /// Each command is refused, in the words of a provider.
    Throttle(Place),
    /// Commands that may write wait, as after `CLIENT PAUSE WRITE`.
    HoldWrites(Place),
    RefuseLogins(Place),
    /// Of the next scripts of these clients, the one with this number is refused.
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
    /// The open connections of these clients acknowledge all bytes, and pass none on.
    Mute(Who),
    /// What a fault of one message comes to on TCP. It strikes the holder.
    Message(Leg, Change),
}

/// Which data a server has when it starts again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keeps {
    Everything,
    Nothing,
    /// All but the writes of this last time.
    AllBut(Span),
}

/// Which machines a fault strikes. Numbers count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Clients(Who),
    /// The primary of this shard. Without a number, that of the shard which last changed a lock.
    Server(Option<u32>),
    /// The server that was last replaced as a primary.
    OldServer,
    /// One of the servers that are no primaries.
    Replica(u32),
    Sentinel(u32),
    /// All servers and Sentinels.
    Servers,
}

/// What a plan can aim at by `on`.
pub(crate) const EVENTS: [&str; 7] =
    ["connection", "command", "heartbeat", "reclaim", "handoff", "opening", "promotion"];

impl RedisFault {
    /// The machines that it names. It strikes nobody unless each of these groups has a member.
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

    /// Reads one with its length, if the next word begins one.
    pub(super) fn read(words: &mut Words<'_>) -> Result<Option<(Self, Span)>, ParsePlanError> {
        let fault = match words.next("a fault")?.text {
            "stop" => {
                let (place, silently) = (server(words)?, words.take("silently"));
                let span = words.down()?;
                return Ok(Some((Self::Stop { place, keeps: keeps(words)?, silently }, span)));
            }
            "freeze" => Self::Freeze(server(words)?),
            "starve" => Self::Starve(server(words)?, words.after("by")?),
            "throttle" => Self::Throttle(server(words)?),
            "hold" => {
                words.word("writes")?;
                words.word("of")?;
                Self::HoldWrites(server(words)?)
            }
            "refuse" if words.take("script") => {
                let number = words.number("a number", 1, 999)?;
                words.word("of")?;
                let who = words.who(&[Part::Clients])?;
                return Ok(Some((Self::RefuseScript(number, who), Span::ZERO)));
            }
            "refuse" => {
                words.word("logins")?;
                words.word("of")?;
                Self::RefuseLogins(server(words)?)
            }
            "flush" if words.take("scripts") => {
                words.word("of")?;
                return Ok(Some((Self::FlushScripts(server(words)?), Span::ZERO)));
            }
            "flush" => return Ok(Some((Self::Flush(server(words)?), Span::ZERO))),
            "promote" => {
                words.word("replica")?;
                words.word("of")?;
                return Ok(Some((Self::Promote(server(words)?), words.down()?)));
            }
            "move" => {
                words.word("slot")?;
                let slot = u16::try_from(words.number("a slot", 0, 16_383)?).unwrap_or(0);
                words.word("to")?;
                Self::Move { slot, to: server(words)? }
            }
            "isolate" => Self::Isolate(places(words)?),
            "cut" => {
                let both_ways = words.take("between");
                if !both_ways {
                    words.word("from")?;
                }
                let from = places(words)?;
                words.word(if both_ways { "and" } else { "to" })?;
                Self::Cut { from, to: places(words)?, both_ways }
            }
            "slow" => Self::Slow(words.who(&[Part::Clients])?, words.after("by")?),
            "mute" => return Ok(Some((Self::Mute(words.who(&[Part::Clients])?), Span::ZERO))),
            verb @ ("disconnect" | "unsubscribe") => {
                let who = words.who(&[Part::Clients])?;
                let reset = Self::Reset { who, subscriptions: verb == "unsubscribe" };
                return Ok(Some((reset, Span::ZERO)));
            }
            _ => {
                words.back();
                return Ok(None);
            }
        };
        Ok(Some((fault, words.after("for")?)))
    }
}

fn keeps(words: &mut Words<'_>) -> Result<Keeps, ParsePlanError> {
    const KEEPS: &str = "`nothing` or `all but`";
    if !words.take("keeping") {
        return Ok(Keeps::Everything);
    }
    let word = words.next(KEEPS)?;
    match word.text {
        "nothing" => Ok(Keeps::Nothing),
        "all" => words.after("but").map(Keeps::AllBut),
        _ => Err(word.not(KEEPS)),
    }
}

fn server(words: &mut Words<'_>) -> Result<Place, ParsePlanError> {
    const SERVER: &str = "`server`, `old server`, `replica` or `sentinel`";
    let word = words.next(SERVER)?;
    let numbered = words.peek().is_some_and(|it| it.text.starts_with(char::is_numeric));
    let mut number = || words.number("a number", 1, 9);
    match word.text {
        "server" => numbered.then(number).transpose().map(Place::Server),
        "replica" => number().map(Place::Replica),
        "sentinel" => number().map(Place::Sentinel),
        "old" => words.word("server").map(|()| Place::OldServer),
        _ => Err(word.not(SERVER)),
    }
}

/// Reads machines with `+` between them.
fn places(words: &mut Words<'_>) -> Result<Vec<Place>, ParsePlanError> {
    let mut places = Vec::new();
    while places.is_empty() || words.take("+") {
        places.push(match words.peek().map(|word| word.text) {
            Some("holder" | "client" | "all") => Place::Clients(words.who(&[Part::Clients])?),
            _ if words.take("servers") => Place::Servers,
            _ => server(words)?,
        });
    }
    Ok(places)
}
