//! Parses the replies of the Lua scripts. The header of each script lists its replies.
//!
//! There is one function per script, which fails with `unexpected_reply` if a reply is malformed.
//! Its private helpers return `None` in that case. This file has the parsers for single values.

mod acquire;
mod inspect;
mod lease;
mod recovery;

use std::time::Duration;

use leasehold::{Effect, Error, ErrorKind};
use redis::Value;

pub(crate) use self::{
    acquire::{AcquireReply, acquired},
    inspect::{inspected, lease_info},
    lease::{
        BatchReply, ReclaimReply, ReleaseReply, RevokeReply, cut_short, downgraded, extended,
        reclaimed, released, revoked,
    },
    recovery::{
        Entry, HeartbeatReply, IncompleteManifest, Registered, Registry, heartbeat, pieces,
    },
};

/// A time on the server's clock, in µs.
type ServerTime = u64;

pub(crate) fn array(value: &Value) -> Option<&[Value]> {
    match value {
        Value::Array(elements) => Some(elements),
        _ => None,
    }
}

pub(crate) fn text(value: &Value) -> Option<&str> {
    match value {
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok(),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => Some(text),
        _ => None,
    }
}

/// Parses an integer, which a script may also send as text.
pub(crate) fn number(value: &Value) -> Option<u64> {
    match value {
        Value::Int(number) => u64::try_from(*number).ok(),
        other => text(other)?.parse().ok(),
    }
}

/// Parses a number of permits, or a limit.
pub(crate) fn small_number(value: &Value) -> Option<u32> {
    u32::try_from(number(value)?).ok()
}

/// Parses a duration in µs.
fn duration(value: &Value) -> Option<Duration> {
    number(value).map(Duration::from_micros)
}

/// The time from `earlier` to `later`, or zero if they are in the other order.
fn time_between(earlier: ServerTime, later: ServerTime) -> Duration {
    Duration::from_micros(later.saturating_sub(earlier))
}

fn id_reused() -> Error {
    let message = "the lease id was used before, for something else or for a lease that is over";
    Error::new(ErrorKind::IdReused, Effect::None, message)
}
