//! Fetches the manifest pieces and revocations that this process's copy of the registry lacks.
//!
//! A heartbeat returns only the heads of the other processes' manifests. Their pieces, which list
//! the leases, are read separately with `pieces.lua`.

use leasehold::{LeaseId, Result};
use redis::Value;

use super::{
    context::{Call, Context, Request},
    notice::Notice,
};
use crate::{recovery::ServerTime, reply, scripts::Op};

/// Requests the next pieces and revocations that are missing according to the last heartbeat, if
/// any. The call carries the names of the processes whose manifests it reads.
pub(crate) fn request_missing(cx: &Context<'_>) -> Option<Call<Vec<String>>> {
    let names = cx.server.copies.incomplete();
    if names.is_empty() && !cx.server.revoked.has_unread() {
        return None;
    }
    Some((request(cx, &names), names))
}

/// One call of `pieces.lua`, for the revocations and for the manifests of these processes.
pub(super) fn request(cx: &Context<'_>, names: &[String]) -> Request {
    let keyspace = cx.environment.keyspace;
    let mut args = vec![cx.server.revoked.last_read().to_owned()];
    for name in names {
        args.extend([name.clone(), cx.server.copies.resume_after(name).to_string()]);
    }

    Request::Script {
        op: Op::ReadPieces,
        keys: vec![keyspace.manifests(), keyspace.manifest_expiries()],
        args,
    }
}

/// Records the response to a [`request`]. Returns whether any piece came.
pub(crate) fn record_response(
    cx: &mut Context<'_>,
    names: &[String],
    value: &Value,
) -> Result<bool> {
    let read = reply::pieces(value)?;
    let has_pieces = read.manifests.iter().any(|manifest| !manifest.pieces.is_empty());
    for (name, manifest) in names.iter().zip(read.manifests) {
        cx.server.copies.add(name, manifest.head, manifest.first_number, manifest.pieces);
    }

    for revocation in read.revoked {
        record_revocation(cx, revocation.hex_id, revocation.expires_at);
    }
    cx.server.revoked.record_read(read.last_revocation);
    Ok(has_pieces)
}

/// Remembers until `ends` that the lease with this hex id was revoked.
fn record_revocation(cx: &mut Context<'_>, hex_id: String, ends: ServerTime) {
    let id = LeaseId::from_hex(&hex_id);
    let is_new = cx.server.revoked.add(hex_id, cx.server.last_heartbeat.to_local(ends));

    // If this process still has the lease, it has missed the pub/sub message about the revocation.
    if is_new && let Some(id) = id {
        if cx.leases.held(id).is_some() {
            cx.notify(Notice::LeaseLost(id));
        }
        cx.leases.remove_revoked(id, cx.now);
    }
}
