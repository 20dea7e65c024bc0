//! Parses the replies of the heartbeat script and of `pieces.lua`, for recovery.
//!
//! A heartbeat renews this process's entry in the server's *registry* of possible holders. A
//! process's *manifest* lists its leases. It has a *head*, and numbered *pieces* if it is large.
//! The *quarantine* is the time at the start of an epoch in which the server grants no new locks.

use std::time::Duration;

use leasehold::Result;
use redis::{Value, from_redis_value_ref};

use super::{ServerTime, array, duration, number, text};
use crate::{error::unexpected_reply, scripts::constants};

type ProcessName = String;
type ManifestHead = String;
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
    pub(crate) epoch_start: ServerTime,
    /// The earliest end of the quarantine. Zero if the epoch is open.
    pub(crate) earliest_opening: ServerTime,
    /// When this process's registry entry expires. Zero if it has none.
    pub(crate) registered_until: ServerTime,
    pub(crate) awaited: Awaited,
    /// All other processes, if the client asked for them.
    pub(crate) others: Vec<Entry>,
    /// Whether the server grants new locks, and has no replica.
    pub(crate) is_open_standalone: bool,
    /// From when leases may be extended during the quarantine. Zero if that is not known.
    pub(crate) extends_from: ServerTime,
    /// The absent processes whose leases this process must now reclaim.
    pub(crate) to_reclaim: Vec<(ProcessName, ManifestHead)>,
    /// The server's `INFO replication`, from before the call has written anything.
    pub(crate) replication: String,
    /// The manifests of which the server wants more pieces, each with the last piece that it has.
    pub(crate) to_upload: Vec<(ProcessName, PieceNumber)>,
    /// The time of the last revocation, as the server stores it. Empty if there was none.
    pub(crate) last_revocation: String,
    /// Whether the epoch had stopped waiting for holders to return before this call. It was either
    /// open, or so old that a process which had not returned counted as absent.
    pub(crate) was_established: bool,
    /// Replaces `others` if the registry is large or incomplete.
    pub(crate) summary: Option<RegistrySummary>,
    /// The time to add to each expiry in `others`. After a data loss, the server's registry is an
    /// old copy, and its processes may have renewed their entries since.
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
    /// Whether the server may be waiting for the process with this name.
    pub(crate) fn may_include(&self, name: &str) -> bool {
        let is_only_sample = self.names.len() < self.count;
        is_only_sample || self.names.iter().any(|awaited| awaited == name)
    }
}

/// What a process gets instead of a copy of the whole registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RegistrySummary {
    /// Until when other processes may hold leases.
    pub(crate) ends: ServerTime,
    /// A server that lacks part of its registry waits for a process to send a copy. That copy must
    /// be at least as recent as this time. `None` if the server needs no copy.
    pub(crate) needs: Option<ServerTime>,
}

/// A registered process, with the expiry of its entry. The head is empty if the reply omits it.
pub(crate) type Entry = (ProcessName, ServerTime, ManifestHead);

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
        epoch_start: number(fields.next()?)?,
        earliest_opening: number(fields.next()?)?,
        registered_until: number(fields.next()?)?,
        awaited: parse_awaited(fields.next()?)?,
        others: from_redis_value_ref(fields.next()?).ok()?,
        is_open_standalone: flag(fields.next()?)?,
        extends_from: number(fields.next()?)?,
        to_reclaim: from_redis_value_ref(fields.next()?).ok()?,
        replication: text(fields.next()?)?.to_owned(),
        to_upload: from_redis_value_ref(fields.next()?).ok()?,
        last_revocation: text(fields.next()?)?.to_owned(),
        was_established: flag(fields.next()?)?,
        // An empty array means that there is no summary.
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
    /// The time of the last revocation, as the server stores it. Empty if there was none.
    pub(crate) last_revocation: String,
    /// All revoked leases with their expiries. Empty if the caller knew of the last revocation.
    pub(crate) revoked: Vec<(LeaseIdHex, ServerTime)>,
    /// One for each process that the caller has asked about.
    pub(crate) manifests: Vec<ManifestPieces>,
}

/// A manifest's head, and the pieces that the caller lacks. The number is that of the first one.
type ManifestPieces = (ManifestHead, PieceNumber, Vec<Piece>);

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
    let [head, first_number, pieces] = value.as_sequence()? else { return None };
    Some((text(head)?.to_owned(), number(first_number)?, from_redis_value_ref(pieces).ok()?))
}
