//! Extending, reducing and ending leases.

use leasehold::{
    Downgrade, Extension, FencingToken, LeaseId, Mode, Release, Timestamp, Ttl, backend::Raise,
};

use super::{Refusal, State, WakeUp, leases::Leases};

impl State {
    /// Extends the lease of `id` to at least `ttl` from now, unless it has expired or been
    /// released.
    pub fn extend(&mut self, now: Timestamp, id: LeaseId, ttl: Ttl) -> (Extension, Vec<WakeUp>) {
        if self.leases.find_held(now, id).is_none() {
            return (Extension::Lost, Vec::new());
        }
        self.leases.update(id, |lease| lease.extend(now, ttl));
        (Extension::Extended, self.tick(now))
    }

    /// Downgrades the exclusive lease of `id` to a read lock, and grants compatible waiters.
    ///
    /// The token and expiry stay the same. A read lock is left unchanged, and a semaphore lease is
    /// rejected.
    pub fn downgrade(
        &mut self,
        now: Timestamp,
        id: LeaseId,
    ) -> (Result<Downgrade, Refusal>, Vec<WakeUp>) {
        let Some(lease) = self.leases.find_held(now, id) else {
            return (Ok(Downgrade::Lost), Vec::new());
        };

        match (lease.claim.mode, lease.claim.permits) {
            (Mode::READ, 1) => {}
            (Mode::Shared { .. }, _) => return (Err(Refusal::IdReused), Vec::new()),
            (Mode::Exclusive, _) => self.leases.update(id, |lease| {
                lease.claim.mode = Mode::READ;
                lease.claim.permits = 1;
            }),
        }
        (Ok(Downgrade::Downgraded), self.tick(now))
    }

    /// Reduces the shared lease of `id` to the given number of permits, and grants waiters that now
    /// fit.
    ///
    /// An exclusive lease, or one with fewer permits, is rejected.
    pub fn keep_permits(
        &mut self,
        now: Timestamp,
        id: LeaseId,
        permits: u32,
    ) -> (Result<Downgrade, Refusal>, Vec<WakeUp>) {
        let Some(lease) = self.leases.find_held(now, id) else {
            return (Ok(Downgrade::Lost), Vec::new());
        };
        if lease.claim.mode.is_exclusive() || lease.claim.permits < permits {
            return (Err(Refusal::IdReused), Vec::new());
        }

        self.leases.update(id, |lease| lease.claim.permits = permits);
        (Ok(Downgrade::Downgraded), self.tick(now))
    }

    /// Raises the token of the exclusive lease of `id` to at least `token`. The key's last token is
    /// raised with it.
    pub fn raise(&mut self, now: Timestamp, id: LeaseId, token: FencingToken) -> Raise {
        let lease = self.leases.find_held(now, id);
        let Some(lease) = lease.filter(|lease| lease.claim.mode.is_exclusive()) else {
            return Raise::Lost;
        };

        let token = lease.token.max(token);
        self.leases.update(id, |lease| lease.token = token);
        self.last_token = self.last_token.max(Some(token));
        Raise::Raised
    }

    /// Releases the lease of `id`, or removes it from the queue.
    ///
    /// The id can't be granted afterwards, even if it was unknown. If the lease's minimum hold has
    /// not elapsed, the key stays blocked until then, without a holder.
    pub fn release(&mut self, now: Timestamp, id: LeaseId) -> (Release, Vec<WakeUp>) {
        let waited = self.queue.remove(id);
        let Some(lease) = self.leases.find_unreleased(now, id) else {
            self.tombstones.bury(now, id);
            let granted = if waited { self.tick(now) } else { Vec::new() };
            return (Release::NotHeld, granted);
        };

        let release = if lease.is_held(now) { Release::Released } else { Release::NotHeld };
        self.leases.update(id, |lease| lease.release(now));
        self.tombstones.bury(now, id);
        (release, self.tick(now))
    }

    /// Records that no caller has received the lease of `id`, so that its release leaves no hold.
    pub(crate) fn mark_undelivered(&mut self, now: Timestamp, id: LeaseId) {
        if self.leases.find_unreleased(now, id).is_some() {
            self.leases.update(id, |lease| lease.is_undelivered = true);
        }
    }

    /// Cancels an acquisition, whether it is queued or has just been granted.
    ///
    /// Unlike [`release`](Self::release), this ignores the minimum hold, because the caller never
    /// received the lease.
    pub fn leave(&mut self, now: Timestamp, id: LeaseId) -> Vec<WakeUp> {
        let held = self.leases.find_unreleased(now, id).is_some();
        if held {
            self.leases.remove(now, id);
        }

        let waited = self.queue.remove(id);
        self.tombstones.bury(now, id);
        if held || waited { self.tick(now) } else { Vec::new() }
    }

    /// Expires the leases that have a holder, and returns their number. Minimum holds continue.
    pub(crate) fn expire(&mut self, now: Timestamp) -> (usize, Vec<WakeUp>) {
        let held = self.leases.live(now).filter(|lease| lease.is_held(now));
        let ids: Vec<_> = held.map(|lease| lease.claim.id).collect();
        for &id in &ids {
            self.leases.update(id, |lease| lease.expire(now));
        }
        (ids.len(), self.tick(now))
    }

    /// Revokes all live leases, including minimum holds, and grants the next waiters.
    ///
    /// Returns the ids of the revoked leases. Later tokens are still greater than theirs.
    pub fn revoke(&mut self, now: Timestamp) -> (Vec<LeaseId>, Vec<WakeUp>) {
        let revoked = self.leases.live(now).map(|lease| lease.claim.id).collect();
        self.leases = Leases::Empty;
        (revoked, self.tick(now))
    }

    /// Like [`revoke`](Self::revoke), but only for the live lease that has this token, if any.
    pub fn revoke_lease(
        &mut self,
        now: Timestamp,
        token: FencingToken,
    ) -> (Option<LeaseId>, Vec<WakeUp>) {
        let lease = self.leases.live(now).find(|lease| lease.token == token);
        let revoked = lease.map(|lease| lease.claim.id);
        if let Some(id) = revoked {
            self.leases.remove(now, id);
        }
        (revoked, self.tick(now))
    }
}
