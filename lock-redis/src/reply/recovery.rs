//! Parses the replies of the heartbeat script and of `pieces.lua`, for recovery.
//!
//! A heartbeat renews this process's entry in the server's *registry* of possible holders. A
//! process's *manifest* lists its leases. It has a *head*, and numbered *pieces* if it is large.
//! The *quarantine* is the time at the start of an epoch in which the server grants no new locks.

use std::time::Duration;

use leasehold::Result;
use redis::{FromRedisValue, Value, from_redis_value_ref};

use super::{ServerTime, array, duration, number, text};
use crate::{error::unexpected_reply, scripts::constants};

/// The reply of the heartbeat script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HeartbeatReply {
    /// The server has restarted or failed over: it is in another epoch than the client thinks.
    WrongEpoch,
    /// The server is in the same epoch, but has lost its registry, as by `FLUSHALL`.
    RegistryLost,
    /// The server was promoted, but its epoch can't begin until it is confirmed as the primary.
    Unconfirmed,
    /// The server has registered this process.
    Registered(Box<Registered>),
}

/// The reply to a successful heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Registered {
    pub(crate) now: ServerTime,
    /// When the server's epoch was first recorded.
    pub(crate) epoch_start: ServerTime,
    /// The earliest end of the quarantine. `None` if the epoch is open.
    pub(crate) earliest_opening: Option<ServerTime>,
    /// When this process's registry entry expires, if it has one.
    pub(crate) registered_until: Option<ServerTime>,
    pub(crate) awaited: Awaited,
    pub(crate) registry: Registry,
    /// Whether the server grants new locks, and has no replica.
    pub(crate) is_open_standalone: bool,
    /// From when leases may be extended during the quarantine, if that is known.
    pub(crate) extends_from: Option<ServerTime>,
    /// The processes whose leases this process must now reclaim.
    pub(crate) to_reclaim: Vec<AbsentProcess>,
    /// The server's `INFO replication`, from before the call has written anything.
    pub(crate) replication: String,
    pub(crate) to_upload: Vec<IncompleteManifest>,
    /// The time of the last revocation, as the server stores it.
    pub(crate) last_revocation: Option<String>,
    /// Whether the epoch had stopped waiting for holders to return before this call. It was either
    /// open, or so old that a process which had not returned counted as absent.
    pub(crate) was_established: bool,
}

/// The processes that the quarantine waits for: they may hold leases, and have not reconnected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Awaited {
    pub(crate) count: usize,
    /// When the wait for them is expected to end.
    pub(crate) wait_ends_at: ServerTime,
    /// Their names, or those of a sample.
    pub(crate) names: Vec<String>,
}

impl Awaited {
    /// Whether the server may be waiting for the process with this name.
    pub(crate) fn may_include(&self, name: &str) -> bool {
        let is_only_sample = self.names.len() < self.count;
        is_only_sample || self.names.iter().any(|awaited| awaited == name)
    }
}

/// What the reply says about the other processes in the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Registry {
    /// All their entries, or none if the client has not asked for them.
    Entries {
        entries: Vec<Entry>,
        /// The time to add to each expiry. After a data loss, the server's registry is an old copy,
        /// and its processes may have renewed their entries since.
        lag: Duration,
    },
    /// Replaces the entries if the registry is large or incomplete.
    Summary {
        /// Until when other processes may hold leases.
        leases_end_at: ServerTime,
        /// Set if the server lacks part of its registry, and waits for a copy at least this recent.
        needs_copy_since: Option<ServerTime>,
    },
}

impl Default for Registry {
    fn default() -> Self {
        Self::Entries { entries: Vec::new(), lag: Duration::ZERO }
    }
}

/// A process in the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) expires_at: ServerTime,
    /// The head of its manifest, if the reply has one.
    pub(crate) head: Option<String>,
}

/// A process that has not come back after a data loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AbsentProcess {
    pub(crate) name: String,
    /// The head of its manifest.
    pub(crate) head: String,
}

/// A manifest of which the server lacks the last pieces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IncompleteManifest {
    pub(crate) process: String,
    pub(crate) last_stored_piece: u64,
}

/// Parses the reply of the heartbeat script.
pub(crate) fn heartbeat(reply: &Value) -> Result<HeartbeatReply> {
    parse_heartbeat(reply).ok_or_else(|| unexpected_reply(reply))
}

fn parse_heartbeat(reply: &Value) -> Option<HeartbeatReply> {
    let (code, fields) = array(reply)?.split_first()?;
    Some(match number(code)? {
        constants::HEARTBEAT_WRONG_EPOCH => HeartbeatReply::WrongEpoch,
        constants::HEARTBEAT_REGISTRY_LOST => HeartbeatReply::RegistryLost,
        constants::HEARTBEAT_UNCONFIRMED => HeartbeatReply::Unconfirmed,
        constants::HEARTBEAT_REGISTERED => {
            HeartbeatReply::Registered(Box::new(parse_registered(fields)?))
        }
        _ => return None,
    })
}

/// Reads the fields in the order in which `heartbeat/main.lua` returns them.
fn parse_registered(fields: &[Value]) -> Option<Registered> {
    let mut fields = fields.iter();
    let now = number(fields.next()?)?;
    let epoch_start = number(fields.next()?)?;
    let earliest_opening = nonzero(number(fields.next()?)?);
    let registered_until = nonzero(number(fields.next()?)?);
    let awaited = parse_awaited(fields.next()?)?;
    let entries = rows(fields.next()?, |(name, expires_at, head)| Entry {
        name,
        expires_at,
        head: nonempty(head),
    })?;

    Some(Registered {
        now,
        epoch_start,
        earliest_opening,
        registered_until,
        awaited,
        is_open_standalone: flag(fields.next()?)?,
        extends_from: nonzero(number(fields.next()?)?),
        to_reclaim: rows(fields.next()?, |(name, head)| AbsentProcess { name, head })?,
        replication: text(fields.next()?)?.to_owned(),
        to_upload: rows(fields.next()?, |(process, last_stored_piece)| IncompleteManifest {
            process,
            last_stored_piece,
        })?,
        last_revocation: nonempty(text(fields.next()?)?.to_owned()),
        was_established: flag(fields.next()?)?,
        registry: parse_registry(entries, fields.next()?, fields.next()?)?,
    })
}

fn parse_awaited(value: &Value) -> Option<Awaited> {
    let [count, wait_ends_at, names] = value.as_sequence()? else { return None };
    Some(Awaited {
        count: from_redis_value_ref(count).ok()?,
        wait_ends_at: number(wait_ends_at)?,
        names: from_redis_value_ref(names).ok()?,
    })
}

fn parse_registry(entries: Vec<Entry>, summary: &Value, lag: &Value) -> Option<Registry> {
    let lag = duration(lag)?;
    Some(match summary.as_sequence()? {
        [leases_end_at, needs_copy_since] => Registry::Summary {
            leases_end_at: number(leases_end_at)?,
            needs_copy_since: nonzero(number(needs_copy_since)?),
        },
        _ => Registry::Entries { entries, lag },
    })
}

/// Parses a list of tuples, and converts each.
fn rows<Tuple: FromRedisValue, Row>(value: &Value, convert: fn(Tuple) -> Row) -> Option<Vec<Row>> {
    let tuples: Vec<Tuple> = from_redis_value_ref(value).ok()?;
    Some(tuples.into_iter().map(convert).collect())
}

/// The scripts send 0 for no time.
fn nonzero(time: ServerTime) -> Option<ServerTime> {
    (time != 0).then_some(time)
}

/// The scripts send an empty string for no text.
fn nonempty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

fn flag(value: &Value) -> Option<bool> {
    Some(number(value)? == 1)
}

/// The reply of `pieces.lua`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PiecesReply {
    /// The time of the last revocation, as the server stores it.
    pub(crate) last_revocation: Option<String>,
    /// All revoked leases. Empty if the caller knew of the last revocation.
    pub(crate) revoked: Vec<Revocation>,
    /// One for each process that the caller has asked about.
    pub(crate) manifests: Vec<ManifestPieces>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Revocation {
    pub(crate) hex_id: String,
    pub(crate) expires_at: ServerTime,
}

/// A manifest's head, and the consecutive pieces that the caller lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ManifestPieces {
    pub(crate) head: Option<String>,
    /// The number of `pieces[0]`.
    pub(crate) first_number: u64,
    pub(crate) pieces: Vec<String>,
}

/// Parses the reply of `pieces.lua`.
pub(crate) fn pieces(reply: &Value) -> Result<PiecesReply> {
    parse_pieces(reply).ok_or_else(|| unexpected_reply(reply))
}

fn parse_pieces(reply: &Value) -> Option<PiecesReply> {
    let [last_revocation, revoked, manifests] = reply.as_sequence()? else { return None };
    Some(PiecesReply {
        last_revocation: nonempty(text(last_revocation)?.to_owned()),
        revoked: rows(revoked, |(hex_id, expires_at)| Revocation { hex_id, expires_at })?,
        manifests: array(manifests)?.iter().map(parse_manifest_pieces).collect::<Option<_>>()?,
    })
}

fn parse_manifest_pieces(value: &Value) -> Option<ManifestPieces> {
    let [head, first_number, pieces] = value.as_sequence()? else { return None };
    Some(ManifestPieces {
        head: nonempty(text(head)?.to_owned()),
        first_number: number(first_number)?,
        pieces: from_redis_value_ref(pieces).ok()?,
    })
}
