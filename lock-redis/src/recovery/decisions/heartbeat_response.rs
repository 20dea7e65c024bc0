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
    heartbeat_payload::{Heartbeat, Reason},
    heartbeat_upload::finish_or_follow_up,
    notice::Notice,
    quarantine_log::log_quarantine,
};
use crate::{
    args::micros,
    error::{UNCONFIRMED, coded, is_migrating, unavailable},
    info::field,
    key,
    recovery::{
        ServerTime,
        leases::Affected,
        manifest::Absent,
        server::{EpochStatus, LastHeartbeat, Migration, Phase, Setup},
    },
    reply::{self, HeartbeatReply, Registered, Registry},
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

    // Any new epoch may have begun with a flush, which removes the entry from the replicas too. The
    // leases that were granted before this process noticed that have wrongly counted on the entry.
    let epoch_age = Duration::from_micros(reply.now.saturating_sub(reply.epoch_start));
    let epoch_began = sent.before(epoch_age);
    forget_replicated_entry(cx, Affected::ReceivedSince(epoch_began));

    let is_late = reply.was_established && !cx.server.has_settled_in(reply.epoch_start);
    if is_late && cx.server.settings.setup == Setup::Address {
        let pause_ended = (sent + RENEWAL_PAUSE).before(epoch_age);
        forget_releases_on_old_primary(cx, pause_ended);
    }
}

/// Behind a single address, a process that is late for this epoch has kept using the old primary.
/// That primary misses this epoch's renewals, which begin after the renewal pause. So it may have
/// granted this process a key that another still holds here. Replaying the release of such a grant
/// would end the other's lease.
fn forget_releases_on_old_primary(cx: &mut Context<'_>, pause_ended: Timestamp) {
    cx.leases.forget_releases(cx.shard(), pause_ended);
}

fn record_own_entry(cx: &mut Context<'_>, heartbeat: &Heartbeat, reply: &Registered) {
    let entry = &mut cx.server.entry;
    // The script takes an entry that ends at time 0 for no entry.
    let stored_end = reply.registered_until.unwrap_or(0);
    entry.stored_end = Some(stored_end);
    entry.until = heartbeat.sent + Duration::from_micros(stored_end.saturating_sub(reply.now));
    // An idle process stops its heartbeats once the entry counts as removed. It still needs them to
    // follow a quarantine or the replicas.
    entry.is_removed = reply.registered_until.is_none() && reply.is_open_standalone;

    let payload = &heartbeat.payload;
    let ttl = if reply.is_open_standalone {
        payload.entry_ttl.without_replicas
    } else {
        payload.entry_ttl.with_replicas
    };
    // Only a periodic heartbeat can shorten the entry.
    entry.ttl = if payload.reason == Reason::Periodic { ttl } else { entry.ttl.max(ttl) };
}

/// Records the state of the epoch, and makes this heartbeat the last one.
fn record_epoch(cx: &mut Context<'_>, heartbeat: &Heartbeat, reply: &Registered) {
    let server = &mut *cx.server;
    let sent = heartbeat.sent;
    server.epoch.status = EpochStatus::from_reply(reply, heartbeat.epoch_key.clone(), sent, cx.now);
    server.last_epoch_check = sent;

    let clock_must_reach = time_the_clock_must_reach(&server.last_heartbeat, reply, sent);
    let flushes = field(&reply.replication, "flushes").and_then(|count| count.parse().ok());

    server.last_heartbeat = LastHeartbeat {
        sent,
        round_trip: cx.now.since(sent),
        server_time_then: Some(reply.now),
        clock_must_reach,
        epoch_id: server.epoch.id.clone(),
        epoch_start: reply.epoch_start,
        epoch_key: Some(heartbeat.epoch_key.clone()),
        quarantine_state: server.epoch.status.quarantine_state(),
        failover: heartbeat.failover.unwrap_or_default(),
        flushes: flushes.unwrap_or_default(),
    };

    // An open epoch shows that the latest failover is complete. But if the connection has ended,
    // the response may be from the primary that this failover has replaced.
    if server.epoch.is_open() && !cx.environment.connection_has_ended {
        server.settled_failover = server.last_heartbeat.failover;
    }
}

/// The time that a server's clock must reach if it is far behind the `previous` heartbeat. This
/// process remembers it, since the server may lose its data again before then.
fn time_the_clock_must_reach(
    previous: &LastHeartbeat,
    reply: &Registered,
    sent: Timestamp,
) -> Option<ServerTime> {
    // The server waits for its clock only during its quarantine.
    let time = previous.token_floor(sent)?.min(reply.earliest_opening?);
    // The shortest quarantine covers a small difference anyway.
    let is_far_ahead = time > reply.now + micros(SHORTEST_QUARANTINE);
    is_far_ahead.then_some(time)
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
    match mem::take(&mut reply.registry) {
        Registry::Summary { leases_end_at, needs_copy_since } => {
            // Unless the server needs a certain copy, one from the last heartbeat interval will do,
            // since some other process has read the registry in that time.
            let read_from = needs_copy_since
                .unwrap_or_else(|| reply.now.saturating_sub(micros(HEARTBEAT_INTERVAL)));
            let until = server.last_heartbeat.to_local(leases_end_at);
            server.copies.record_summary(read_from, until, heartbeat.sent);
        }
        Registry::Entries { entries, lag } if heartbeat.reads_registry => {
            server.replace_copies(entries, lag, heartbeat.sent);
        }
        Registry::Entries { .. } => {}
    }
}
