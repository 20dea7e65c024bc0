//! The invariants of a process's state after each decision. They are checked only in the
//! simulation.
//!
//! The numbers are those of `docs/internals/invariants.md`. The simulation checks the rest of each
//! invariant from outside, where it sees the servers and all processes.

use leasehold::Timestamp;

use crate::recovery::leases::{Lease, Leases, Storage};

/// Returns the first violated invariant. `confirmed_until` gives, for each shard, the time after
/// which its grants are unconfirmed, or `None` if there is no such limit.
pub(crate) fn broken_invariant(
    leases: &Leases,
    confirmed_until: impl Fn(usize) -> Option<Timestamp>,
) -> Option<&'static str> {
    let is_forgotten = |lease: &Lease| {
        lease.storage != Storage::Stored && !leases.may_have_unreclaimed(lease.shard)
    };
    let is_published_too_soon = |lease: &Lease| {
        lease.coverage.is_listed
            && confirmed_until(lease.shard)
                .is_some_and(|end| lease.was_granted_after(lease.shard, end))
    };
    if !leases.are_consistent() {
        Some("1: a key of a lease is either held or released")
    } else if leases.all_held().any(is_forgotten) {
        Some("3: a lease that its server may not know is reclaimed before the next heartbeat")
    } else if leases.all_held().any(is_published_too_soon) {
        Some("4: no manifest names a grant without a confirmation")
    } else {
        None
    }
}
