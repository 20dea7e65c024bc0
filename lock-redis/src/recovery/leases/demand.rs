//! [`Demand`]: the leases that this process may get next, for which it stays registered.

use std::time::Duration;

use leasehold::Ttl;

#[derive(Debug, Default)]
pub(crate) struct Demand {
    /// How many waiters there are. Each may be granted a lease at any moment.
    waiters: usize,
    /// The longest TTL that this process has used since it last began to leave the registries.
    longest_ttl: Duration,
}

impl Demand {
    pub(crate) const fn has_waiters(&self) -> bool {
        self.waiters > 0
    }

    pub(crate) fn add_waiter(&mut self, ttl: Ttl) {
        self.note_ttl(ttl.get());
        self.waiters += 1;
    }

    pub(crate) const fn remove_waiter(&mut self) {
        self.waiters -= 1;
    }

    pub(crate) const fn longest_ttl(&self) -> Duration {
        self.longest_ttl
    }

    /// Whether this process has held or awaited a lock since it last began to leave the registries.
    pub(crate) const fn has_used_lock(&self) -> bool {
        !self.longest_ttl.is_zero()
    }

    pub(crate) fn note_ttl(&mut self, ttl: Duration) {
        self.longest_ttl = self.longest_ttl.max(ttl);
    }

    /// Records that this process begins to leave the registries.
    pub(crate) const fn forget_longest_ttl(&mut self) {
        self.longest_ttl = Duration::ZERO;
    }
}
