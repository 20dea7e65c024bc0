//! Reclaims the leases and releases of this process: stores them again on a server that may have
//! lost them, or to which their slots have moved.
//!
//! A *claim* is a lease on one key. They are sent to `reclaim.lua` in two stages:
//!
//! 1. [`own`]: held leases, minimum holds and unacknowledged releases. The quarantine waits for
//!    these.
//! 2. [`releases`]: recently acknowledged releases, so that a server with old data does not keep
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
        leases::{Claim, Claimed, OwnClaim},
        server::{Phase, Setup},
    },
    reply::{self, ReclaimReply},
    scripts::Op,
};

/// How many claims one script takes, outside of a Cluster.
pub(super) const CLAIMS_PER_SCRIPT: usize = 128;
/// How many of these scripts are in flight at a time.
pub(super) const SCRIPT_WINDOW: usize = 32;

/// Calls of `reclaim.lua`, of which `window` are in flight at a time.
pub(crate) struct Reclaims<T> {
    pub(crate) calls: Vec<Call<T>>,
    pub(crate) window: usize,
}

/// The scripts that reclaim this process's held leases. In a new epoch, they also include its
/// minimum holds and unacknowledged releases.
pub(super) fn own(cx: &mut Context<'_>) -> Reclaims<Vec<OwnClaim>> {
    let shard = cx.shard();
    let epoch = &cx.server.epoch;
    let mut claims = cx.leases.claim_held(shard, cx.now);
    if !epoch.is_settled() {
        // A first replica or changed settings end an epoch only for this client, and lose no data.
        let lost_at = (epoch.status.since != cx.server.settled_since).then(|| epoch.began());
        claims.extend(cx.leases.claim_releasing(shard, cx.now, lost_at));
    }

    let scripts = whole_leases(&claims, per_script(cx)).map(|chunk| {
        let request = request(cx, chunk.iter().map(|own| (&own.claim, own.claimed)));
        (request, chunk.to_vec())
    });
    Reclaims { calls: scripts.collect(), window: SCRIPT_WINDOW }
}

/// Splits claims into chunks of about this size, without splitting a multi-key lease. One response
/// marks the whole lease as reclaimed, and the next script may never arrive.
fn whole_leases(mut rest: &[OwnClaim], size: usize) -> impl Iterator<Item = &[OwnClaim]> {
    iter::from_fn(move || {
        let last = rest.get(size - 1).or(rest.last())?.id;
        let more = rest.iter().skip(size).take_while(|claim| claim.id == last).count();
        rest.split_off(..rest.len().min(size + more))
    })
}

/// Records the response to one script of [`own`].
pub(crate) fn record_own(
    cx: &mut Context<'_>,
    claims: &[OwnClaim],
    response: Result<Value>,
) -> Result<()> {
    let replies = read(response, claims.len())?;
    if replies.is_empty() {
        return Ok(());
    }

    for (own, reply) in claims.iter().zip(replies).filter(|(own, _)| own.claimed.was_used()) {
        // An error means that another lease has taken its place, or that it could not be stored.
        check_reply(cx, own, reply.unwrap_or(ReclaimReply::Lost));
    }

    if cx.is_current() {
        cx.leases.reclaimed(cx.shard(), claims);
    }
    cx.server.epoch.reclaimed += claims.len();
    Ok(())
}

/// Notifies the holder of a reclaimed lease if its key may have been granted to another.
fn check_reply(cx: &mut Context<'_>, own: &OwnClaim, restored: ReclaimReply) {
    let is_held = own.claimed.is_held();
    if is_held && restored == ReclaimReply::Lost {
        cx.leases.lost(own.id);
        cx.log(Log::NotReclaimed(own.claim.key.clone()));
        cx.notify(Notice::Lost(own.id));
        return;
    }

    // A missed lease stays in the table until it is released, since its holder may still work.
    if matches!(restored, ReclaimReply::Lost | ReclaimReply::Late) && cx.leases.missed(own.id) {
        cx.log(Log::Missed);
        cx.notify(Notice::Lost(own.id));
    }

    // A lease that was released during its reclaim must be released again. An expired one needs no
    // release, and its id may be granted again.
    if is_held && own.until > cx.now && cx.leases.decide_orphan_release(own.id, cx.now) {
        cx.notify(Notice::ReleaseOrphan(own.id, own.claim.key.clone()));
    }
}

/// The scripts that reclaim recent releases, once per epoch. Each call carries its number of
/// claims.
pub(crate) fn releases(cx: &mut Context<'_>) -> Option<Reclaims<usize>> {
    if !cx.is_current() || cx.server.epoch.phase() != Phase::Settled {
        return None;
    }

    let mut claims = cx.leases.claim_released(cx.shard(), cx.now);
    // This epoch can't have lost the release of a lease that it has granted.
    let age = cx.now.since(cx.server.epoch.settlement?);
    claims.retain(|claim| claim.age >= age);
    if claims.is_empty() {
        complete(cx);
        return None;
    }

    let size = per_script(cx);
    let scripts = claims.chunks(size).map(|chunk| {
        (request(cx, chunk.iter().map(|claim| (claim, Claimed::Released))), chunk.len())
    });
    Some(Reclaims {
        calls: scripts.collect(),
        window: (CLAIMS_PER_SCRIPT / size).min(SCRIPT_WINDOW),
    })
}

/// Records that the server has the latest releases.
pub(crate) fn complete(cx: &mut Context<'_>) {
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
    claims: impl Iterator<Item = (&'a Claim, Claimed)>,
) -> Request {
    let mut keys = Vec::new();
    let mut args = Vec::new();
    let epoch = &cx.server.epoch;
    for (claim, claimed) in claims {
        keys.push(claim.key.clone());
        args.extend(claim.args(claimed));
    }

    let is_open = if epoch.is_open() { "1" } else { "" };
    args.extend([epoch.status.since.to_string(), is_open.to_owned(), epoch.id.clone()]);
    Request::Script { op: Op::ReclaimLeases, keys, args }
}

/// Parses the results of `count` claims. Returns an empty list if their key has moved to another
/// server.
pub(crate) fn read(response: Result<Value>, count: usize) -> Result<Vec<Result<ReclaimReply>>> {
    match response {
        Ok(value) => reply::reclaimed(&value, count),
        Err(error) if has_moved(&error) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
