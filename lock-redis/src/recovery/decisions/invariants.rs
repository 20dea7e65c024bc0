//! What must hold of a process's state after each decision. Only simulated processes check it.
//!
//! The numbers are those of `docs/internals/invariants.md`. The simulation checks the rest of each
//! invariant from outside, where it sees the servers and all processes.

use leasehold::Timestamp;

use crate::recovery::leases::{Lease, Leases, Storage};

/// The first invariant that does not hold. No grant of a server has counted that came after its
/// instant in `counted`.
pub(crate) fn broken_invariant(
    leases: &Leases,
    counted: impl Fn(usize) -> Option<Timestamp>,
) -> Option<&'static str> {
    let is_forgotten =
        |lease: &Lease| lease.storage != Storage::Stored && !leases.is_unaware(lease.shard);
    let is_published_too_soon = |lease: &Lease| {
        lease.coverage.sent
            && counted(lease.shard).is_some_and(|end| lease.began_after(lease.shard, end))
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
