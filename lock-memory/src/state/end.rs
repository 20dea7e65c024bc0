//! Extending, reducing and ending leases.

use leasehold::{
    Downgrade, Extension, FencingToken, LeaseId, Mode, Release, Timestamp, Ttl, backend::Raise,
};

use super::{Refusal, State, WakeUp};

impl State {
    /// Makes the lease of `id` end no earlier than `ttl` from now, if it is live and was not
    /// released.
    pub fn extend(&mut self, now: Timestamp, id: LeaseId, ttl: Ttl) -> (Extension, Vec<WakeUp>) {
        let Some(lease) = self.leases.find_unreleased(now, id) else {
            return (Extension::Lost, Vec::new());
        };
        lease.extend(now, ttl);
        (Extension::Extended, self.tick(now))
    }

    /// Makes the exclusive lease of `id` a read lock with the same token and end, and grants the
    /// waiters that fit beside it. A read lock stays as it is. A lease of a semaphore's permits is
    /// refused.
    pub fn downgrade(
        &mut self,
        now: Timestamp,
        id: LeaseId,
    ) -> (Result<Downgrade, Refusal>, Vec<WakeUp>) {
        let Some(lease) = self.leases.find_unreleased(now, id) else {
            return (Ok(Downgrade::Lost), Vec::new());
        };

        match (lease.claim.mode, lease.claim.permits) {
            (Mode::READ, 1) => {}
            (Mode::Shared { .. }, _) => return (Err(Refusal::IdReused), Vec::new()),
            (Mode::Exclusive, _) => {
                lease.claim.mode = Mode::READ;
                lease.claim.permits = 1;
            }
        }
        (Ok(Downgrade::Downgraded), self.tick(now))
    }

    /// Reduces the shared lease of `id` to this number of permits, and grants the waiters that fit
    /// beside it. Refused for an exclusive lease, and for a lease that has fewer permits.
    pub fn keep_permits(
        &mut self,
        now: Timestamp,
        id: LeaseId,
        permits: u32,
    ) -> (Result<Downgrade, Refusal>, Vec<WakeUp>) {
        let Some(lease) = self.leases.find_unreleased(now, id) else {
            return (Ok(Downgrade::Lost), Vec::new());
        };
        if lease.claim.mode.is_exclusive() || lease.claim.permits < permits {
            return (Err(Refusal::IdReused), Vec::new());
        }

        lease.claim.permits = permits;
        (Ok(Downgrade::Downgraded), self.tick(now))
    }

    /// Raises the token of the exclusive lease of `id` to at least `token`. The key's last token is
    /// raised with it.
    pub fn raise(&mut self, now: Timestamp, id: LeaseId, token: FencingToken) -> Raise {
        let lease = self.leases.find_unreleased(now, id);
        let Some(lease) = lease.filter(|lease| lease.claim.mode.is_exclusive()) else {
            return Raise::Lost;
        };

        lease.token = lease.token.max(token);
        self.last_token = self.last_token.max(Some(lease.token));
        Raise::Raised
    }

    /// Gives up the lease of `id`, or its place in the queue. Even an id that has neither is never
    /// granted again. If the minimum hold of the lease still runs, the key stays blocked until the
    /// hold is over, but nobody holds it.
    pub fn release(&mut self, now: Timestamp, id: LeaseId) -> (Release, Vec<WakeUp>) {
        let waited = self.queue.remove(id);
        let Some(lease) = self.leases.find_unreleased(now, id) else {
            self.tombstones.bury(now, id);
            let granted = if waited { self.tick(now) } else { Vec::new() };
            return (Release::NotHeld, granted);
        };

        let held_until = lease.granted_at + lease.claim.min_hold.unwrap_or_default();
        lease.ends_at = held_until.max(now);
        lease.released = true;
        self.tombstones.bury(now, id);
        (Release::Released, self.tick(now))
    }

    /// Gives up an acquisition whose caller won't use its outcome: its place in the queue, or the
    /// lease it was just granted.
    ///
    /// Unlike a [`release`](Self::release), this ends a lease with a minimum hold at once: the hold
    /// never began.
    pub fn leave(&mut self, now: Timestamp, id: LeaseId) -> Vec<WakeUp> {
        let held = self.leases.find_unreleased(now, id).is_some();
        if held {
            self.leases.remove(id);
        }

        let waited = self.queue.remove(id);
        self.tombstones.bury(now, id);
        if held || waited { self.tick(now) } else { Vec::new() }
    }

    /// Ends every live lease, minimum holds included, and grants the next waiters. Returns the ids
    /// of the ended leases. The next token is still greater than theirs.
    pub fn revoke(&mut self, now: Timestamp) -> (Vec<LeaseId>, Vec<WakeUp>) {
        let revoked = self.leases.live(now).map(|lease| lease.claim.id).collect();
        self.leases.clear();
        (revoked, self.tick(now))
    }
}
