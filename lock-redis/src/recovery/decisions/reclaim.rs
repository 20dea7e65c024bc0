//! Reclaims the leases and releases of this process: stores them again on a server that may have
//! lost them, or to which their slots have moved.
//!
//! A *claim* is a lease on one key. They are sent to `reclaim.lua` in two stages:
//!
//! 1. [`plan_urgent`]: held leases, minimum holds and unacknowledged releases. The quarantine waits
//!    for these.
//! 2. [`plan_recent_releases`]: acknowledged releases, so that a server with old data does not keep
//!    their keys locked. These can wait until the epoch is settled.

use std::iter;

use leasehold::Result;
use redis::Value;

use super::{
    context::{Call, Context, Request},
    notice::{Log, Notice},
};
use crate::{
    error::has_moved,
    recovery::{
        leases::{Claim, ClaimState, OwnClaim, ServerData},
        server::{Phase, Setup},
    },
    reply::{self, ReclaimReply},
    scripts::Op,
};

/// How many claims one script takes, outside of a Cluster.
pub(super) const CLAIMS_PER_SCRIPT: usize = 128;
/// How many of these scripts are in flight at a time.
pub(super) const MAX_SCRIPTS_IN_FLIGHT: usize = 32;

/// Calls of `reclaim.lua`, which may be sent concurrently.
pub(crate) struct Reclaims<T> {
    pub(crate) calls: Vec<Call<T>>,
    pub(crate) max_in_flight: usize,
}

/// The scripts that reclaim this process's held leases. In a new epoch, they also include its
/// minimum holds and unacknowledged releases.
pub(super) fn plan_urgent(cx: &mut Context<'_>) -> Reclaims<Vec<OwnClaim>> {
    let shard = cx.shard();
    let epoch = &cx.server.epoch;
    let mut claims = cx.leases.claim_held(shard, cx.now);
    if !epoch.is_settled() {
        // The epoch may be new only to this process, as when the server gets its first replica or
        // its settings change. The server has then lost no data.
        let has_kept_data = cx.server.has_settled_in(epoch.status.epoch_start);
        let data = if has_kept_data { ServerData::Kept } else { ServerData::LostAt(epoch.began()) };
        claims.extend(cx.leases.claim_releasing(shard, cx.now, data));
    }

    let scripts = whole_leases(&claims, per_script(cx)).map(|chunk| urgent_call(cx, chunk));
    Reclaims { calls: scripts.collect(), max_in_flight: MAX_SCRIPTS_IN_FLIGHT }
}

fn urgent_call(cx: &Context<'_>, chunk: &[OwnClaim]) -> Call<Vec<OwnClaim>> {
    let claims = chunk.iter().map(|own| (&own.claim, own.state));
    (request(cx, claims), chunk.to_vec())
}

/// Splits claims into chunks of about this size, without splitting a multi-key lease. One response
/// marks the whole lease as reclaimed, and the next script may never arrive.
fn whole_leases(mut rest: &[OwnClaim], size: usize) -> impl Iterator<Item = &[OwnClaim]> {
    iter::from_fn(move || {
        let mut end = rest.len().min(size);
        let last_id = rest[..end].last()?.id;
        while rest.get(end).is_some_and(|next| next.id == last_id) {
            end += 1;
        }
        rest.split_off(..end)
    })
}

/// Records the response to one script of [`plan_urgent`].
pub(crate) fn record_urgent(
    cx: &mut Context<'_>,
    claims: &[OwnClaim],
    response: Result<Value>,
) -> Result<()> {
    let Replies::Received(replies) = parse_replies(response, claims.len())? else { return Ok(()) };

    // A loss matters only if the holder has relied on the lease since the server may have lost it.
    for (own, reply) in claims.iter().zip(replies).filter(|(own, _)| own.state.was_used()) {
        // An error means that another lease has taken its place, or that it could not be stored.
        let reply = reply.unwrap_or(ReclaimReply::Lost);
        if own.state.is_held() && reply == ReclaimReply::Lost {
            record_rejection(cx, own);
        } else {
            notify_if_missed(cx, own, reply);
            release_if_orphaned(cx, own);
        }
    }

    if cx.is_current() {
        cx.leases.record_reclaimed(cx.shard(), claims);
    }
    cx.server.epoch.reclaimed_count += claims.len();
    Ok(())
}

/// Removes a held lease that the server has refused to store again, and notifies its holder.
fn record_rejection(cx: &mut Context<'_>, own: &OwnClaim) {
    cx.leases.remove_lost(own.id);
    cx.log(Log::ReclaimRejected { record: own.claim.record.clone() });
    cx.notify(Notice::LeaseLost(own.id));
}

/// Notifies the holder if another process may have held the key meanwhile. The lease stays in the
/// table until it is released, since its holder may still be working.
fn notify_if_missed(cx: &mut Context<'_>, own: &OwnClaim, reply: ReclaimReply) {
    // Here, `Lost` is the reply for a lease whose release has begun.
    let was_missed = matches!(reply, ReclaimReply::Lost | ReclaimReply::Late);
    if was_missed && cx.leases.mark_missed(own.id) {
        cx.log(Log::ReclaimWasLate);
        cx.notify(Notice::LeaseLost(own.id));
    }
}

/// Releases a lease again if it was released during its reclaim.
fn release_if_orphaned(cx: &mut Context<'_>, own: &OwnClaim) {
    // An expired lease needs no release, and its id may be granted again.
    let is_live = own.state.is_held() && own.until > cx.now;
    if is_live && cx.leases.decide_orphan_release(own.id, cx.now) {
        cx.notify(Notice::ReleaseOrphan { id: own.id, record: own.claim.record.clone() });
    }
}

/// The scripts that reclaim recent releases, once per epoch. Each call carries its number of
/// claims. If there is nothing to send, this calls [`mark_complete`] at once.
pub(crate) fn plan_recent_releases(cx: &mut Context<'_>) -> Option<Reclaims<usize>> {
    if !cx.is_current() || cx.server.epoch.phase() != Phase::Settled {
        return None;
    }

    let mut claims = cx.leases.claim_released(cx.shard(), cx.now);
    // This epoch can't have lost the release of a lease that it has granted.
    let settled_for = cx.now.since(cx.server.epoch.settled_at?);
    claims.retain(|claim| claim.age >= settled_for);
    if claims.is_empty() {
        mark_complete(cx);
        return None;
    }

    let size = per_script(cx);
    let mut calls = Vec::new();
    for chunk in claims.chunks(size) {
        let released = chunk.iter().map(|claim| (claim, ClaimState::Released));
        calls.push((request(cx, released), chunk.len()));
    }
    // These are not urgent, so no more claims are in flight than one full script has.
    let max_in_flight = (CLAIMS_PER_SCRIPT / size).min(MAX_SCRIPTS_IN_FLIGHT);
    Some(Reclaims { calls, max_in_flight })
}

/// Records that the server has the latest releases.
pub(crate) fn mark_complete(cx: &mut Context<'_>) {
    if cx.is_current() {
        cx.server.epoch.advance(Phase::Complete);
    }
}

/// How many claims one script takes. In a Cluster, each key has a slot of its own.
pub(super) fn per_script(cx: &Context<'_>) -> usize {
    if cx.server.settings.setup == Setup::Cluster { 1 } else { CLAIMS_PER_SCRIPT }
}

/// One call of `reclaim.lua`.
pub(super) fn request<'a>(
    cx: &Context<'_>,
    claims: impl Iterator<Item = (&'a Claim, ClaimState)>,
) -> Request {
    let mut keys = Vec::new();
    let mut args = Vec::new();
    let epoch = &cx.server.epoch;
    for (claim, state) in claims {
        keys.push(claim.record.clone());
        args.extend(claim.args(state));
    }

    // After the claims come the epoch's start, a flag for whether it is open, and its id.
    let is_open = if epoch.is_open() { "1" } else { "" };
    args.extend([epoch.status.epoch_start.to_string(), is_open.to_owned(), epoch.id.clone()]);
    Request::Script { op: Op::ReclaimLeases, keys, args }
}

/// The response to one call of `reclaim.lua`.
pub(crate) enum Replies {
    /// One result for each claim.
    Received(Vec<Result<ReclaimReply>>),
    /// The key has moved to another server, and will be reclaimed there.
    KeyMoved,
}

/// Parses the response to a call with `count` claims.
pub(crate) fn parse_replies(response: Result<Value>, count: usize) -> Result<Replies> {
    match response {
        Ok(value) => reply::reclaimed(&value, count).map(Replies::Received),
        Err(error) if has_moved(&error) => Ok(Replies::KeyMoved),
        Err(error) => Err(error),
    }
}
