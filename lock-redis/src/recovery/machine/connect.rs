//! Turns to the epoch that a new connection has found, and for a while refuses an old primary that
//! another server took over from.

use leasehold::{Result, Timestamp};
use redis::Value;

use super::{
    context::{Context, get},
    io::Notice,
    step::{Call, Catch, ForAbsent, Reason, Step},
};
use crate::{
    error::unavailable,
    recovery::server::{Epoch, Origin, Phase},
    reply,
};

/// An epoch that began before the last one of this process is that of an old primary. With
/// Sentinels and in a Cluster the numbers of their failovers say so, since an old primary that
/// restarts has the later epoch. Behind one address, the server is asked when its epoch began.
pub(super) fn enter(cx: &mut Context<'_>, id: String) -> Result<()> {
    let (epoch, last, now) = (&cx.server.epoch, &cx.server.last, cx.now);
    if epoch.id == id && epoch.phase() != Phase::Over {
        join(cx);
    } else if cx.around.has_ended {
        return Err(unavailable("the connection ended while it was made"));
    } else if let Some(failover) = cx.around.failover {
        let is_earlier = failover < last.failover;
        turn_to(cx, id, now, is_earlier)?;
    } else if last.epoch_id.is_empty() || last.epoch_id == id {
        turn_to(cx, id, now, false)?;
    } else {
        cx.send(get(cx.around.keyspace.epoch()), Call::EpochBegin { id, met: now });
    }
    Ok(())
}

pub(super) fn learns_begin(
    cx: &mut Context<'_>,
    id: String,
    met: Timestamp,
    answer: &Value,
) -> Result<()> {
    let mut words = reply::text(answer).unwrap_or_default().split(' ');
    let is_recorded = words.next() == Some(&id);
    let began = words.next().and_then(|since| since.parse::<u64>().ok());
    let is_earlier = is_recorded && began.is_some_and(|began| began < cx.server.last.since);
    turn_to(cx, id, met, is_earlier)
}

/// Leaves the last epoch. Its answers no longer count, and the new one knows no lease yet.
fn turn_to(cx: &mut Context<'_>, id: String, met: Timestamp, is_earlier: bool) -> Result<()> {
    let (shard, server) = (cx.shard(), &mut *cx.server);
    let origin = if is_earlier {
        if met < server.last.sent + server.settings.margin {
            let message = "this address leads to a server that another one took over from";
            return Err(unavailable(message));
        }
        Origin::Back
    } else if server.epoch.id == id && server.epoch.is_open() {
        Origin::Again
    } else {
        Origin::New
    };
    if let Some(counted) = server.counted_until() {
        cx.leases.forget_unconfirmed(shard, counted);
    }
    cx.leases.begin_epoch(shard);
    server.epoch = Epoch::new(server.epoch.number + 1, id, origin, met);
    join(cx);
    Ok(())
}

/// Puts the connection into the current epoch.
fn join(cx: &mut Context<'_>) {
    cx.round.epoch = cx.server.epoch.number;
    cx.notify(Notice::Entered);
    // Only a heartbeat shows a flush. A repeated release would take that for its own work.
    if !cx.server.epoch.is_settled() || cx.leases.is_releasing(cx.shard()) {
        // This process may not live until its next heartbeat.
        let for_absent = Step::ForAbsent(ForAbsent::Begin);
        cx.plan([Step::Report(Reason::Beat), for_absent, Step::Catch(Catch::Refusal)]);
    }
}
