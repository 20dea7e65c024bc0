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
use crate::{reply, scripts::Op};

/// Requests the next pieces and revocations that are missing according to the last heartbeat, if
/// any.
pub(crate) fn request_missing(cx: &Context<'_>) -> Option<Call<Vec<String>>> {
    let names = cx.server.copies.incomplete();
    (!names.is_empty() || cx.server.revoked.has_unread()).then(|| (request(cx, &names), names))
}

/// One call of `pieces.lua`, for the revocations and for the manifests of these processes.
pub(super) fn request(cx: &Context<'_>, names: &[String]) -> Request {
    let keyspace = cx.environment.keyspace;
    let mut args = vec![cx.server.revoked.last_read.clone()];
    for name in names {
        args.extend([name.clone(), cx.server.copies.last_piece(name).to_string()]);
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
    let has_pieces = read.manifests.iter().any(|(_, _, pieces)| !pieces.is_empty());
    for (name, (manifest, first, pieces)) in names.iter().zip(read.manifests) {
        cx.server.copies.add(name, manifest, first, pieces);
    }

    for (id, ends) in read.revoked {
        let lease = LeaseId::from_hex(&id);
        let until = cx.server.last.local(ends);
        // If this process still has a newly revoked lease or hold, it has missed the message.
        if cx.server.revoked.add(id, until)
            && let Some(lease) = lease
        {
            if cx.leases.held(lease).is_some() {
                cx.notify(Notice::Lost(lease));
            }
            cx.leases.revoked(lease, cx.now);
        }
    }

    cx.server.revoked.last_on_server.clone_from(&read.last_revocation);
    cx.server.revoked.last_read = read.last_revocation;
    Ok(has_pieces)
}
