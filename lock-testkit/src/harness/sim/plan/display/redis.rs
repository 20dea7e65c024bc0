//! Formats the faults of simulated Redis.

use std::fmt;

use crate::harness::sim::plan::{Keeps, Place, RedisFault, Span};

/// Writes the part of a line that precedes its trigger, for a fault that lasts for `span`.
pub(super) fn write_fault(
    f: &mut fmt::Formatter<'_>,
    fault: &RedisFault,
    span: Span,
) -> fmt::Result {
    let optional_span = if span == Span::ZERO { String::new() } else { format!(" for {span}") };

    match fault {
        RedisFault::Stop { place, keeps, silently } => {
            let silently = if *silently { " silently" } else { "" };
            write!(f, "stop {place}{silently}{optional_span}")?;
            match keeps {
                Keeps::Everything => Ok(()),
                Keeps::Nothing => f.write_str(" keeping nothing"),
                Keeps::AllBut(lost) => write!(f, " keeping all but {lost}"),
            }
        }
        RedisFault::Freeze(place) => write!(f, "freeze {place} for {span}"),
        RedisFault::Starve(place, by) => write!(f, "starve {place} by {by} for {span}"),
        RedisFault::Throttle(place) => write!(f, "throttle {place} for {span}"),
        RedisFault::HoldWrites(place) => write!(f, "hold writes of {place} for {span}"),
        RedisFault::RefuseLogins(place) => write!(f, "refuse logins of {place} for {span}"),
        RedisFault::RefuseScript(nth, who) => write!(f, "refuse script {nth} of {who}"),
        RedisFault::Flush(place) => write!(f, "flush {place}"),
        RedisFault::FlushScripts(place) => write!(f, "flush scripts of {place}"),
        RedisFault::Promote(place) => write!(f, "promote replica of {place}{optional_span}"),
        RedisFault::Move { slot, to } => write!(f, "move slot {slot} to {to} for {span}"),
        RedisFault::Isolate(places) => write!(f, "isolate {} for {span}", join(places)),
        RedisFault::Cut { from, to, both_ways: true } => {
            write!(f, "cut between {} and {} for {span}", join(from), join(to))
        }
        RedisFault::Cut { from, to, both_ways: false } => {
            write!(f, "cut from {} to {} for {span}", join(from), join(to))
        }
        RedisFault::Slow(who, by) => write!(f, "slow {who} by {by} for {span}"),
        RedisFault::Reset { who, subscriptions: false } => write!(f, "disconnect {who}"),
        RedisFault::Reset { who, subscriptions: true } => write!(f, "unsubscribe {who}"),
        RedisFault::Mute(who) => write!(f, "mute {who}"),
        // No plan has these two. The simulator derives them from the general faults of that name.
        RedisFault::FailOver { lost } => {
            write!(f, "failover server losing {lost} operations for {span}")
        }
        RedisFault::Message(leg, change) => write!(f, "{} {}", change.word(), leg.word()),
    }
}

fn join(places: &[Place]) -> String {
    places.iter().map(Place::to_string).collect::<Vec<_>>().join(" + ")
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Clients(who) => who.fmt(f),
            Self::Server(None) => f.write_str("server"),
            Self::Server(Some(shard)) => write!(f, "server {shard}"),
            Self::OldServer => f.write_str("old server"),
            Self::Replica(number) => write!(f, "replica {number}"),
            Self::Sentinel(number) => write!(f, "sentinel {number}"),
            Self::Servers => f.write_str("servers"),
        }
    }
}
