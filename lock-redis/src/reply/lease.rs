//! Parses the replies of the scripts that change or end an existing lease: release, extend,
//! reclaim, downgrade and revoke.

use std::time::Duration;

use leasehold::{Downgrade, Extension, LeaseId, Result};
use redis::Value;

use super::{ServerTime, array, duration, id_reused, number, text};
use crate::{
    error::{caught, unexpected_reply},
    scripts::constants,
};

/// The reply of `release.lua`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseReply {
    /// The lease was live, and is now released.
    Released,
    /// The id was released before, and the record still remembers it.
    AlreadyReleased,
    /// The server does not know the id, which may have been released. `at` is the server's time.
    UnknownId { at: ServerTime },
    /// The lease was revoked, has expired, or was reclaimed too late.
    Lost,
}

/// Parses the reply of `release.lua`.
pub(crate) fn released(reply: &Value) -> Result<ReleaseReply> {
    parse_release(reply).ok_or_else(|| unexpected_reply(reply))
}

fn parse_release(reply: &Value) -> Option<ReleaseReply> {
    let Some(parts) = array(reply) else {
        // The scripts' fast paths report success with the server's time alone.
        return number(reply).map(|_now| ReleaseReply::Released);
    };

    let (code, rest) = parts.split_first()?;
    match number(code)? {
        constants::RELEASE_LOST => Some(ReleaseReply::Lost),
        constants::RELEASE_DONE => Some(ReleaseReply::Released),
        constants::RELEASE_ALREADY_DONE => Some(ReleaseReply::AlreadyReleased),
        constants::RELEASE_UNKNOWN_ID => {
            Some(ReleaseReply::UnknownId { at: number(rest.first()?)? })
        }
        _ => None,
    }
}

/// How much longer a released lease would have lasted. Only `release_untracked.lua` reports that.
pub(crate) fn cut_short(reply: &Value) -> Option<Duration> {
    let [_code, _now, remaining, ..] = array(reply)? else { return None };
    duration(remaining)
}

/// The reply of a script that handles several leases, each of which can fail by itself.
pub(crate) struct BatchReply<T> {
    pub(crate) now: ServerTime,
    /// One result per lease, in the order of the request.
    pub(crate) results: Vec<Result<T>>,
}

/// Parses the reply of `extend.lua` for this many leases.
pub(crate) fn extended(reply: &Value, lease_count: usize) -> Result<BatchReply<Extension>> {
    let from_code = |code| match code {
        constants::EXTEND_LOST => Extension::Lost,
        _ => Extension::Extended,
    };
    parse_batch(reply, lease_count, from_code)
}

/// The reply of `reclaim.lua` for one lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReclaimReply {
    /// The lease was released or revoked, or another one has superseded it.
    Lost,
    /// The server has the lease again. If the lease was released, it remembers that again.
    Restored,
    /// The lease is stored again, but the server may have granted its key in the meantime.
    Late,
}

/// Parses the reply of `reclaim.lua` for this many leases.
pub(crate) fn reclaimed(reply: &Value, lease_count: usize) -> Result<Vec<Result<ReclaimReply>>> {
    let from_code = |code| match code {
        constants::RECLAIM_LOST => ReclaimReply::Lost,
        constants::RECLAIM_DONE => ReclaimReply::Restored,
        _ => ReclaimReply::Late,
    };
    Ok(parse_batch(reply, lease_count, from_code)?.results)
}

/// Parses `{now, entries...}`, where each entry is a reply code or an error message.
fn parse_batch<T>(
    reply: &Value,
    lease_count: usize,
    from_code: fn(u64) -> T,
) -> Result<BatchReply<T>> {
    let malformed = || unexpected_reply(reply);
    let Some([now, entries @ ..]) = array(reply) else { return Err(malformed()) };
    let now = number(now).ok_or_else(malformed)?;
    if entries.len() != lease_count {
        return Err(malformed());
    }

    let parse_entry = |entry| match (number(entry), text(entry)) {
        (Some(code), _) => Ok(from_code(code)),
        (None, Some(message)) => Err(caught(message)),
        (None, None) => Err(unexpected_reply(entry)),
    };
    Ok(BatchReply { now, results: entries.iter().map(parse_entry).collect() })
}

/// The reply of `downgrade.lua`.
pub(crate) struct DowngradeReply {
    pub(crate) now: ServerTime,
    /// An error if the lease's mode does not allow this downgrade.
    pub(crate) result: Result<Downgrade>,
}

/// Parses the reply of `downgrade.lua`.
pub(crate) fn downgraded(reply: &Value) -> Result<DowngradeReply> {
    parse_downgrade(reply).ok_or_else(|| unexpected_reply(reply))
}

fn parse_downgrade(reply: &Value) -> Option<DowngradeReply> {
    let [now, code, ..] = array(reply)? else { return None };
    let result = match number(code)? {
        constants::DOWNGRADE_LOST => Ok(Downgrade::Lost),
        constants::DOWNGRADE_DONE => Ok(Downgrade::Downgraded),
        // The lease with this id is not the one that the caller means.
        constants::DOWNGRADE_WRONG_MODE => Err(id_reused()),
        _ => return None,
    };
    Some(DowngradeReply { now: number(now)?, result })
}

/// The reply of `revoke.lua`.
pub(crate) struct RevokeReply {
    /// The leases that were removed.
    pub(crate) ids: Vec<LeaseId>,
    /// How much longer they would have lasted.
    pub(crate) remaining: Duration,
}

/// Parses the reply of `revoke.lua`.
pub(crate) fn revoked(reply: &Value) -> Result<RevokeReply> {
    parse_revoke(reply).ok_or_else(|| unexpected_reply(reply))
}

fn parse_revoke(reply: &Value) -> Option<RevokeReply> {
    let [remaining, ids @ ..] = array(reply)? else { return None };
    let ids = ids.iter().map(|id| LeaseId::from_hex(text(id)?)).collect::<Option<_>>()?;
    Some(RevokeReply { ids, remaining: duration(remaining)? })
}
