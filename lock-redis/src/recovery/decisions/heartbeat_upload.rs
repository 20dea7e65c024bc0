//! Completes the upload of a manifest, as the last step in recording a heartbeat's response.
//!
//! A manifest lists a process's leases, as a head and numbered pieces. A heartbeat carries only so
//! many pieces, and the response names those that the server still lacks, also of other processes.
//! They are sent in *follow-up* heartbeats. When no follow-up is needed, the manifest counts as
//! published, and `heartbeat_replication.rs` waits for the replicas to receive it.

use std::time::Duration;

use leasehold::{LeaseId, Result, Timestamp};

use super::{
    context::{Call, Context},
    heartbeat::begin_sending,
    heartbeat_args::{MAX_PIECE_BYTES, missing_pieces},
    heartbeat_payload::{Heartbeat, HeartbeatPayload, Reason},
    heartbeat_replication::record_replication,
    outcomes::add_revoked,
};
use crate::{error::unavailable, recovery::server::Server, reply::Registered};

/// Returns a follow-up heartbeat with the pieces that the server still lacks, if one is needed.
pub(super) fn finish_or_follow_up(
    cx: &mut Context<'_>,
    heartbeat: Heartbeat,
    mut reply: Registered,
) -> Result<Option<Call<Box<Heartbeat>>>> {
    let Heartbeat { payload, sent, .. } = heartbeat;
    let server = &mut *cx.server;

    let own = reply.to_upload.iter().find(|manifest| manifest.process == server.settings.name);
    server.publication.last_stored_piece = match own {
        Some(manifest) => manifest.last_stored_piece,
        None => server.writer.pieces.last_number(),
    };

    // Ignore the pieces that this process does not have either.
    reply.to_upload.retain(|manifest| missing_pieces(server, manifest).next().is_some());
    // An announcement gets no follow-up, since its process must first reclaim its leases. It
    // lists no lease, so none counts as published too soon.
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

    let reason = payload.reason.for_follow_up();
    let follow_up = HeartbeatPayload { reason, uploads: reply.to_upload, ..payload };
    Ok(Some(begin_sending(cx, follow_up)))
}

/// Whether to upload the rest of a long manifest later. Until the epoch is settled, renewals are
/// waiting for the connection. But if an operation waits for the manifest, all is uploaded.
fn should_defer_upload(server: &Server, reason: Reason) -> bool {
    let lacking = server.writer.pieces.starting_at(server.publication.last_stored_piece + 1);
    let lacking_bytes: usize = lacking.map(|(_, text)| text.len()).sum();
    let is_awaited = matches!(reason, Reason::Grant(_) | Reason::Operation);
    lacking_bytes > MAX_PIECE_BYTES && !server.epoch.is_settled() && !is_awaited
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
    cx.leases.record_published(&payload.unsent_notes.listings, sent, cx.now);

    shorten_revocations(cx, &payload.unsent_notes.omitted_revoked);
    record_replication(cx, reply, is_whole.then_some(payload.unsent_notes.listings), sent);
}

/// Lets the revocations of these leases expire soon, since the manifest no longer lists them. Every
/// process has to read them until then.
fn shorten_revocations(cx: &mut Context<'_>, ids: &[LeaseId]) {
    let time_left = Duration::ZERO;
    add_revoked(cx, ids, time_left);
}
