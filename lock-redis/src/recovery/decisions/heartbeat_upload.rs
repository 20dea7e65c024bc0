//! Completes the upload of a manifest, as the last step in recording a heartbeat's response.
//!
//! A manifest lists a process's leases, as a head and numbered pieces. A heartbeat carries only so
//! many pieces, and the response names those that the server still lacks, also of other processes.
//! They are sent in *follow-up* heartbeats. Once none is missing, the manifest counts as published,
//! and the wait for the replicas to receive it begins.

use std::time::Duration;

use leasehold::{Result, Timestamp};

use super::{
    context::{Call, Context},
    heartbeat::build_call,
    heartbeat_args::{MAX_PIECE_BYTES, pieces_after},
    heartbeat_payload::{Heartbeat, HeartbeatPayload, Reason},
    outcomes::add_revoked,
};
use crate::{
    error::unavailable,
    recovery::{
        leases::{Listing, Protected},
        server::{Replication, Server, Setup, Trust},
    },
    reply::Registered,
    timing::UNLISTED_LIMIT,
};

/// Returns a follow-up heartbeat with the pieces that the server still lacks, if one is needed.
pub(super) fn finish_or_follow_up(
    cx: &mut Context<'_>,
    heartbeat: Heartbeat,
    mut reply: Registered,
) -> Result<Option<Call<Box<Heartbeat>>>> {
    let Heartbeat { payload, sent, .. } = heartbeat;
    let server = &mut *cx.server;

    // `wanted` names each incomplete manifest, with the last piece that the server has of it.
    let own = reply.to_upload.iter().find(|(name, _)| *name == server.settings.name);
    server.writer.last_stored_piece = match own {
        Some((_, last_stored)) => *last_stored,
        None => server.writer.pieces.last_number(),
    };

    // Ignore the pieces that this process does not have either.
    reply.to_upload.retain(|(name, last)| pieces_after(server, name, *last).next().is_some());
    // An announcement gets no follow-up, since its process must first reclaim its leases.
    if payload.reason == Reason::Announce || reply.to_upload.is_empty() {
        record_published(cx, payload, &reply, sent);
        return Ok(None);
    }

    if should_defer_upload(server, payload.reason) {
        cx.leases.outdate_manifest(cx.shard());
        record_replication(cx, &reply, None, sent);
        return Ok(None);
    }

    let has_made_no_progress = reply.to_upload == payload.uploads;
    if has_made_no_progress {
        return Err(unavailable("the server does not store the pieces of a manifest"));
    }

    let follow_up = HeartbeatPayload { is_follow_up: true, uploads: reply.to_upload, ..payload };
    Ok(Some(build_call(cx, follow_up)))
}

/// Whether to upload the rest of a long manifest later. Until the epoch is settled, renewals are
/// waiting for the connection. But a heartbeat for a grant must upload all of it.
fn should_defer_upload(server: &Server, reason: Reason) -> bool {
    let lacking = server.writer.pieces.starting_at(server.writer.last_stored_piece + 1);
    let lacking_bytes: usize = lacking.map(|(_, text)| text.len()).sum();
    let is_for_grant = matches!(reason, Reason::Grant(_));
    lacking_bytes > MAX_PIECE_BYTES && !server.epoch.is_settled() && !is_for_grant
}

/// Records that the server has stored the manifest of a heartbeat that was sent at `sent`.
fn record_published(
    cx: &mut Context<'_>,
    payload: HeartbeatPayload,
    reply: &Registered,
    sent: Timestamp,
) {
    let is_whole = cx.server.settings.publishes_manifest && payload.reason.writes_whole_manifest();
    if is_whole {
        cx.leases.finish_manifest(cx.shard());
    }
    cx.leases.record_published(&payload.listings, sent, cx.now);

    // The manifest no longer lists these revoked leases, so their revocations can expire soon.
    // Adding them again with no time left shortens them, which saves every process reading them.
    add_revoked(cx, &payload.omitted_revoked, Duration::ZERO);
    record_replication(cx, reply, is_whole.then_some(payload.listings), sent);
}

/// Records what the replicas have received, according to a heartbeat that was sent at `sent`.
/// `whole_manifest` is set if that heartbeat has published a manifest of all leases.
fn record_replication(
    cx: &mut Context<'_>,
    reply: &Registered,
    whole_manifest: Option<Vec<Listing>>,
    sent: Timestamp,
) {
    let Server { epoch, settings, entry, trust, .. } = &mut *cx.server;
    let environment = cx.environment;

    // Each epoch id has a `Trust` of its own.
    let previous = trust.take_if(|trust| trust.epoch_id != epoch.id);
    let trust = trust.get_or_insert_with(|| {
        Trust::new(&epoch.id, environment.address, epoch.elected, settings.setup, sent, previous)
    });

    // A new epoch waits for the unlisted leases of an absent process only up to this limit.
    let entry_until = entry.until.min(sent + UNLISTED_LIMIT);
    let protected = whole_manifest.map(|listings| Protected { listings, entry_until });

    let seen = Replication::read(&reply.replication);
    let replicated = trust.record_heartbeat(
        &seen,
        protected,
        environment.replicas,
        sent,
        cx.now,
        settings.margin,
    );
    if trust.is_confirmed_by_replicas && settings.setup == Setup::Sentinels {
        epoch.followed_from.get_or_insert(reply.now);
    }
    if let Some(protected) = replicated {
        cx.leases.record_replicated(settings.shard, &protected);
    }
}
