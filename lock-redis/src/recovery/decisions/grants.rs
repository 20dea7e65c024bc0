//! Adds newly granted leases to the lease table, from a response or from a pub/sub message.

use std::sync::Arc;

use leasehold::{Result, Timestamp, backend::Grant};

use super::context::epoch_ended;
use crate::{
    args::AcquireArgs,
    recovery::{
        leases::{Lease, Leases},
        server::{Server, Setup},
    },
};

/// Adds a lease to the table, which was granted in the epoch with this number. If this fails, no
/// caller may receive the lease.
///
/// `by_fast_path` means that the script for a free key has granted it. The content of its record on
/// the server is then known, so that its release may simply delete the record.
pub(crate) fn record_grant(
    server: &mut Server,
    leases: &mut Leases,
    epoch: u64,
    args: &Arc<AcquireArgs>,
    grant: &Grant,
    by_fast_path: bool,
    now: Timestamp,
) -> Result<()> {
    if !server.epoch.is_current(epoch) {
        return Err(epoch_ended());
    }

    let mut lease = Lease::new(server.settings.shard, args, grant);
    lease.may_delete = by_fast_path && args.needs_no_record();
    // Sentinels or a Cluster must confirm that the server was the primary when its response
    // arrived. The time of the request would not do, since it may have been executed much later.
    let needs_confirmation = server.settings.setup != Setup::Address;
    lease.needs_confirmation_at = needs_confirmation.then_some(now);
    lease.received_at = Some(now);
    lease.coverage.replicated_entry_until = server.replicated_entry_until();
    leases.record_grant(lease);
    server.entry.note_grant(grant.ttl.get(), now);
    Ok(())
}

/// Records a grant from a pub/sub message of the epoch with this id. Returns whether the waiter may
/// use it immediately. If not, the waiter requests the lease again.
pub(crate) fn try_record_pushed(
    server: &mut Server,
    leases: &mut Leases,
    epoch_id: &str,
    args: &Arc<AcquireArgs>,
    grant: &Grant,
    now: Timestamp,
) -> bool {
    if server.epoch.id != epoch_id {
        return false;
    }

    let epoch = server.epoch.number;
    // A waiter gets its grant from the queue, never from the script for a free key.
    let by_fast_path = false;
    if record_grant(server, leases, epoch, args, grant, by_fast_path, now).is_err() {
        return false;
    }

    let is_reliable = server.record_contact_if_covered(grant.since, grant.ttl.get(), now);
    if !is_reliable {
        // The waiter does not get the lease yet, so it must not be reclaimed.
        leases.set_aside(args.request.id());
    }
    is_reliable
}
