//! Parses the replies of the heartbeat script and of `pieces.lua`, for recovery.
//!
//! A heartbeat renews this process's entry in the server's *registry* of possible holders. A
//! process's *manifest* lists its leases, and a large one is stored in numbered *pieces*.

use std::time::Duration;

use leasehold::Result;
use redis::{Value, from_redis_value_ref};

use super::{ServerTime, array, duration, number, text};
use crate::{error::unexpected_reply, scripts::constants};

type ProcessName = String;
/// A manifest as the server stores it.
type Manifest = String;
type Piece = String;
type PieceNumber = u64;
type LeaseIdHex = String;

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
    pub(crate) since: ServerTime,
    /// The earliest end of the quarantine. Zero if there is none.
    pub(crate) closed: ServerTime,
    /// Until when this process is registered.
    pub(crate) until: ServerTime,
    pub(crate) awaited: Awaited,
    /// All other processes, if the client asked for them.
    pub(crate) others: Vec<Entry>,
    /// Whether the server grants new locks, and has no replica.
    pub(crate) alone: bool,
    /// From when leases may be extended during the quarantine. Zero if that is not known.
    pub(crate) extends_from: ServerTime,
    /// Absent processes whose leases must be reclaimed now, with their manifests.
    pub(crate) absent: Vec<(ProcessName, Manifest)>,
    /// The server's `INFO replication`, from before the call has written anything.
    pub(crate) replication: String,
    /// Processes whose manifests lack pieces, each with the last piece that the server has.
    pub(crate) wanted: Vec<(ProcessName, PieceNumber)>,
    /// The time of the last revocation, as the server stores it. Empty if there was none.
    pub(crate) last_revocation: String,
    /// Whether the caller is late for this epoch: it was already open before this call, or is so
    /// old that the caller has counted as absent.
    pub(crate) was_established: bool,
    /// Replaces `others` if the registry is large or incomplete.
    pub(crate) summary: Option<RegistrySummary>,
    /// How much longer than their expiries the entries in `others` last. See `heartbeat/lag.lua`.
    pub(crate) lag: Duration,
}

/// The processes that the quarantine waits for: they may hold leases, and have not reconnected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Awaited {
    pub(crate) count: usize,
    /// When the wait for them is expected to end.
    pub(crate) ends: ServerTime,
    /// Their names, or those of a sample.
    pub(crate) names: Vec<ProcessName>,
}

impl Awaited {
    /// Returns `false` only if the server certainly does not wait for this process.
    pub(crate) fn may_include(&self, name: &str) -> bool {
        self.names.len() < self.count || self.names.iter().any(|awaited| awaited == name)
    }
}

/// What a process gets instead of a copy of the whole registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RegistrySummary {
    /// Until when other processes may hold leases.
    pub(crate) ends: ServerTime,
    /// How recent a copy of the registry must be, if the server is still waiting for one.
    pub(crate) needs: Option<ServerTime>,
}

/// A registered process: its name, until when it may hold leases, and its manifest or empty text.
pub(crate) type Entry = (ProcessName, ServerTime, Manifest);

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
    Some(Registered {
        now: number(fields.next()?)?,
        since: number(fields.next()?)?,
        closed: number(fields.next()?)?,
        until: number(fields.next()?)?,
        awaited: parse_awaited(fields.next()?)?,
        others: from_redis_value_ref(fields.next()?).ok()?,
        alone: flag(fields.next()?)?,
        extends_from: number(fields.next()?)?,
        absent: from_redis_value_ref(fields.next()?).ok()?,
        replication: text(fields.next()?)?.to_owned(),
        wanted: from_redis_value_ref(fields.next()?).ok()?,
        last_revocation: text(fields.next()?)?.to_owned(),
        was_established: flag(fields.next()?)?,
        summary: match fields.next()?.as_sequence()? {
            [ends, needs] => Some(parse_summary(ends, needs)?),
            _ => None,
        },
        lag: duration(fields.next()?)?,
    })
}

fn parse_awaited(value: &Value) -> Option<Awaited> {
    let [count, ends, names] = value.as_sequence()? else { return None };
    Some(Awaited {
        count: from_redis_value_ref(count).ok()?,
        ends: number(ends)?,
        names: from_redis_value_ref(names).ok()?,
    })
}

fn parse_summary(ends: &Value, needs: &Value) -> Option<RegistrySummary> {
    // The script sends 0 if it needs no copy.
    let needs = number(needs)?;
    Some(RegistrySummary { ends: number(ends)?, needs: (needs != 0).then_some(needs) })
}

fn flag(value: &Value) -> Option<bool> {
    Some(number(value)? == 1)
}

/// The reply of `pieces.lua`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PiecesReply {
    /// As in [`Registered`].
    pub(crate) last_revocation: String,
    /// All revoked leases with their expiries, unless the caller knew of the last revocation.
    pub(crate) revoked: Vec<(LeaseIdHex, ServerTime)>,
    /// One for each process that the caller has asked about.
    pub(crate) manifests: Vec<ManifestPieces>,
}

/// A manifest, the number of the first piece that follows, and the pieces that the caller lacks.
type ManifestPieces = (Manifest, PieceNumber, Vec<Piece>);

/// Parses the reply of `pieces.lua`.
pub(crate) fn pieces(reply: &Value) -> Result<PiecesReply> {
    parse_pieces(reply).ok_or_else(|| unexpected_reply(reply))
}

fn parse_pieces(reply: &Value) -> Option<PiecesReply> {
    let [last_revocation, revoked, manifests] = reply.as_sequence()? else { return None };
    Some(PiecesReply {
        last_revocation: text(last_revocation)?.to_owned(),
        revoked: from_redis_value_ref(revoked).ok()?,
        manifests: array(manifests)?.iter().map(parse_manifest_pieces).collect::<Option<_>>()?,
    })
}

fn parse_manifest_pieces(value: &Value) -> Option<ManifestPieces> {
    let [manifest, first_number, pieces] = value.as_sequence()? else { return None };
    Some((text(manifest)?.to_owned(), number(first_number)?, from_redis_value_ref(pieces).ok()?))
}
