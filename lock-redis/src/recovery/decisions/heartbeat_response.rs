//! Records the response to a heartbeat, for `Session::heartbeat`.
//!
//! [`record`] takes these steps:
//!
//! 1. Handle a failure: note a slot migration, or end the epoch after a restart or a flush.
//! 2. Record this process's registry entry, the state of the quarantine, and the absent processes
//!    whose leases it must reclaim.
//! 3. Store the copy of the registry, and log the quarantine.
//! 4. Let `heartbeat_upload.rs` decide whether the manifest needs a follow-up heartbeat.

use std::{mem, time::Duration};

use leasehold::{Result, Timestamp};
use redis::Value;

use super::{
    context::{Call, Context},
    heartbeat::forget_replicated_entry,
    heartbeat_payload::Heartbeat,
    heartbeat_upload::finish_or_follow_up,
    notice::{Log, Notice},
};
use crate::{
    args::micros,
    error::{UNCONFIRMED, coded, is_migrating, unavailable},
    info::field,
    key,
    recovery::{
        ServerTime,
        manifest::Absent,
        server::{EpochStatus, LastHeartbeat, Migration, Phase, Setup},
    },
    reply::{self, HeartbeatReply, Registered, RegistrySummary},
    timing::{HEARTBEAT_INTERVAL, RENEWAL_PAUSE, SHORTEST_QUARANTINE},
};

/// If the migration of a slot takes longer than this, it was interrupted.
const MAX_MIGRATION: Duration = Duration::from_secs(2);

/// Records a heartbeat's response. Returns a follow-up heartbeat if the server lacks manifest
/// pieces that this process has.
pub(crate) fn record(
    cx: &mut Context<'_>,
    heartbeat: Heartbeat,
    response: Result<Value>,
) -> Result<Option<Call<Box<Heartbeat>>>> {
    if response.as_ref().is_err_and(is_migrating) {
        record_migration(cx, &heartbeat);
    } else {
        cx.server.migration = None;
    }

    let mut reply = match reply::heartbeat(&response?)? {
        HeartbeatReply::Registered(reply) => reply,
        HeartbeatReply::Unconfirmed => {
            let message = "this server has taken over, but most Sentinels don't name it yet";
            return Err(coded(unavailable(message), UNCONFIRMED));
        }
        HeartbeatReply::WrongEpoch | HeartbeatReply::RegistryLost => {
            // The connections are replaced, and the new ones find the next epoch.
            cx.server.epoch.advance(Phase::Ended);
            return Err(unavailable("the server restarted or was flushed a moment ago"));
        }
    };

    if !cx.server.epoch.has_response() {
        on_first_response(cx, &reply, heartbeat.sent);
    }
    record_own_entry(cx, &heartbeat, &reply);
    record_epoch(cx, &heartbeat, &reply);
    record_other_processes(cx, &reply);
    cx.notify(Notice::QuarantineChecked(cx.server.last_heartbeat.quarantine_state));

    copy_registry(cx, &heartbeat, &mut reply);
    log_quarantine(cx);
    finish_or_follow_up(cx, heartbeat, *reply)
}

/// Records that a heartbeat has failed because the registry's Cluster slot is migrating. The
/// registry is unusable meanwhile, so it moves to another slot if the migration is stuck.
fn record_migration(cx: &mut Context<'_>, heartbeat: &Heartbeat) {
    let slot = key::slot(&heartbeat.epoch_key);
    let since = match cx.server.migration.take() {
        Some(earlier) if earlier.slot == slot => earlier.since,
        _ => heartbeat.sent,
    };

    if heartbeat.sent.since(since) >= MAX_MIGRATION {
        cx.server.stuck_slot = Some(slot);
        cx.notify(Notice::HeartbeatIsDue);
    } else {
        cx.server.migration = Some(Migration { slot, since });
    }
}

/// Handles the first heartbeat response in an epoch.
fn on_first_response(cx: &mut Context<'_>, reply: &Registered, sent: Timestamp) {
    cx.server.absent = Absent::default();
    // The server may have deferred the start of the epoch until now.
    cx.server.epoch.joined_at = sent;

    // A flush removes the entry from the replicas too, and the server may have granted leases
    // before this process noticed the flush.
    let epoch_age = Duration::from_micros(reply.now.saturating_sub(reply.epoch_start));
    forget_replicated_entry(cx, sent.before(epoch_age));

    // Behind a single address, a process that is late for this epoch has kept using the old
    // primary. That primary misses this epoch's renewals, which begin after the renewal pause. So
    // it may have granted this process a key that another still holds here. Replaying the release
    // of such a grant would end the other's lease.
    let is_late = reply.was_established && !cx.server.has_settled_in(reply.epoch_start);
    if is_late && cx.server.settings.setup == Setup::Address {
        let pause_ended = (sent + RENEWAL_PAUSE).before(epoch_age);
        cx.leases.forget_releases(cx.shard(), pause_ended);
    }
}

fn record_own_entry(cx: &mut Context<'_>, heartbeat: &Heartbeat, reply: &Registered) {
    let entry = &mut cx.server.entry;
    let has_no_entry = reply.registered_until == 0;
    entry.until =
        heartbeat.sent + Duration::from_micros(reply.registered_until.saturating_sub(reply.now));
    entry.stored_end = Some(reply.registered_until);
    entry.is_removed = has_no_entry && reply.is_open_standalone;

    let payload = &heartbeat.payload;
    let ttl = if reply.is_open_standalone {
        payload.entry_ttl.alone
    } else {
        payload.entry_ttl.with_replicas
    };
    entry.ttl = if payload.is_periodic() { ttl } else { entry.ttl.max(ttl) };
}

/// Records the state of the epoch, and makes this heartbeat the last one.
fn record_epoch(cx: &mut Context<'_>, heartbeat: &Heartbeat, reply: &Registered) {
    let server = &mut *cx.server;
    let sent = heartbeat.sent;
    server.epoch.status = EpochStatus::from_reply(reply, heartbeat.epoch_key.clone(), sent, cx.now);
    server.last_epoch_check = sent;

    // If the server's clock is behind, remember the time that it must reach, since the server may
    // lose its data again before that. The shortest quarantine covers a small difference anyway.
    let is_far_ahead = |time: &ServerTime| *time > reply.now + micros(SHORTEST_QUARANTINE);
    let latest_time = server.last_heartbeat.latest_time(sent);
    // The server waits no longer than its quarantine, whose end is 0 in an open epoch.
    let awaited_time =
        latest_time.map(|latest| latest.min(reply.earliest_opening)).filter(is_far_ahead);
    let flushes = field(&reply.replication, "flushes").and_then(|count| count.parse().ok());

    server.last_heartbeat = LastHeartbeat {
        sent,
        round_trip: cx.now.since(sent),
        responded_at: Some(reply.now),
        awaited_time,
        epoch_id: server.epoch.id.clone(),
        epoch_start: reply.epoch_start,
        epoch_key: Some(heartbeat.epoch_key.clone()),
        quarantine_state: server.epoch.status.quarantine_state(),
        failover: heartbeat.failover.unwrap_or_default(),
        flushes: flushes.unwrap_or_default(),
    };

    // A connection that has ended may lead to an old primary, which proves nothing of the next.
    if server.epoch.is_open() && !cx.environment.connection_has_ended {
        server.settled_failover = server.last_heartbeat.failover;
    }
}

/// Records which processes are absent, and whether others have revoked leases.
fn record_other_processes(cx: &mut Context<'_>, reply: &Registered) {
    cx.server.absent.record_heartbeat(reply);
    cx.server.revoked.record_heartbeat(reply.last_revocation.clone());

    // In an open epoch, the keys of absent processes are free until the next heartbeat has
    // reclaimed their leases.
    if !reply.to_reclaim.is_empty() && cx.server.epoch.is_open() {
        cx.notify(Notice::HeartbeatIsDue);
    }
}

/// Stores the copy or summary of the registry from a response.
fn copy_registry(cx: &mut Context<'_>, heartbeat: &Heartbeat, reply: &mut Registered) {
    let server = &mut *cx.server;
    if let Some(RegistrySummary { ends, needs }) = reply.summary {
        // Unless the server needs a certain copy, one from the last heartbeat interval will do,
        // since some other process has read the registry in that time.
        let read_from =
            needs.unwrap_or_else(|| reply.now.saturating_sub(micros(HEARTBEAT_INTERVAL)));
        server.copies.summarize(read_from, server.last_heartbeat.to_local(ends), heartbeat.sent);
    } else if heartbeat.reads_registry {
        server.copy_registry(mem::take(&mut reply.others), reply.lag, heartbeat.sent);
    }
}

/// Logs the beginning and the end of a quarantine, once each, and its remaining time in between.
fn log_quarantine(cx: &mut Context<'_>) {
    let epoch = &mut cx.server.epoch;
    if epoch.is_open() {
        if mem::take(&mut epoch.is_logged_as_closed) {
            let reclaimed = epoch.reclaimed_count;
            let took = cx.now.since(epoch.joined_at);
            cx.log(Log::QuarantineEnded { reclaimed, took });
        }
        return;
    }

    let left = epoch.remaining_quarantine(cx.now);
    if epoch.is_logged_as_closed {
        cx.log(Log::QuarantineContinues { left });
    } else {
        epoch.is_logged_as_closed = true;
        let awaited_sample = epoch.status.awaited_sample.clone();
        cx.log(Log::QuarantineBegan { left, awaited_sample });
    }
}
