//! Reading a key without changing it.

use leasehold::{KeyState, KeySummary, LeaseInfo, Timestamp, WaiterInfo};

use super::{State, lease::Lease, queue::Waiter};

impl State {
    /// Returns the live leases and the waiters at `now`.
    ///
    /// This is read-only, so after a lease expires, the key appears free with its waiters still
    /// queued until the next [`tick`](Self::tick).
    #[must_use]
    pub fn inspect(&self, now: Timestamp) -> KeyState {
        KeyState {
            leases: self.leases.live(now).map(|lease| lease_info(lease, now)).collect(),
            waiters: self.queue.waiting(now).map(|waiter| waiter_info(waiter, now)).collect(),
        }
    }

    /// Returns a summary of the key: its exclusive lease, or the permits in use and their limit.
    #[must_use]
    pub fn summary(&self, now: Timestamp) -> KeySummary {
        let mut summary = KeySummary::default();
        summary.exclusive = self.leases.exclusive(now).map(|lease| lease_info(lease, now));
        summary.permits = self.leases.permits(now);
        summary.limit = self.limit_in_use(now);
        summary
    }
}

fn lease_info(lease: &Lease, now: Timestamp) -> LeaseInfo {
    let is_held = lease.is_held(now);
    LeaseInfo {
        holder: lease.claim.holder.clone(),
        mode: lease.claim.mode,
        permits: lease.claim.permits,
        token: lease.token,
        remaining: if is_held { lease.expires_at } else { lease.ends_at }.since(now),
        age: now.since(lease.granted_at),
        released: !is_held,
    }
}

fn waiter_info(waiter: &Waiter, now: Timestamp) -> WaiterInfo {
    WaiterInfo {
        holder: waiter.claim.holder.clone(),
        mode: waiter.claim.mode,
        permits: waiter.claim.permits,
        waited: now.since(waiter.since),
    }
}
