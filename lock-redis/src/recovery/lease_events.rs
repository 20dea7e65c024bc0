//! The methods of [`Process`] that record events in the lease table without a particular server:
//! waiters, downgrades, releases, revocations and slot migrations.

use std::collections::BTreeSet;

use leasehold::{LeaseId, LockKey, Timestamp, Ttl};

use super::{
    leases::{Narrowing, ReleaseContext, ReleasePlan},
    process::Process,
    process_state::ProcessState,
};
use crate::{args::ReleaseKind, config::Stores, reply::ReleaseReply};

impl Process {
    /// Adds a waiter for a lease with this TTL. Until the returned value is dropped, this process
    /// counts as a holder.
    pub(crate) fn add_waiter(&self, ttl: Ttl) -> Waiting<'_> {
        self.with(|state| state.leases.demand.add_waiter(ttl));
        Waiting(self)
    }

    /// Records that a lease is about to be reduced to `permits`, or downgraded if that is `None`.
    /// Others may get the rest from now on, so the lease must not be reclaimed with more. Returns a
    /// function that undoes this if the server rejects the call.
    pub(crate) fn narrow(&self, id: LeaseId, permits: Option<u32>) -> impl FnOnce() {
        let narrowing = permits.map_or(Narrowing::Downgrade, Narrowing::ReduceTo);
        let undo = self.with(|ProcessState { leases, .. }| {
            let share = leases.share_after(id, narrowing)?;
            leases.narrow(id, share, self.runtime.now())
        });
        move || {
            let Some(undo) = undo else { return };
            self.with(|state| state.leases.undo_narrowing(undo, self.runtime.now()));
        }
    }

    /// Records a release before it is sent.
    pub(crate) fn begin_release(
        &self,
        id: LeaseId,
        key: &LockKey,
        kind: ReleaseKind,
    ) -> ReleasePlan {
        let now = self.runtime.now();
        self.with(|ProcessState { leases, .. }| {
            if kind == ReleaseKind::Abandon {
                leases.abandon(id);
            }
            leases.begin_release(id, key, now)
        })
    }

    /// Forgets any lease of an id that was given up without a release.
    pub(crate) fn abandoned(&self, id: LeaseId) {
        self.with(|state| state.leases.abandon(id));
    }

    /// Records that a release was acknowledged.
    pub(crate) fn released(
        &self,
        id: LeaseId,
        key: &LockKey,
        kind: ReleaseKind,
        reply: ReleaseReply,
    ) -> ReleaseContext {
        self.with(|ProcessState { leases, .. }| {
            if kind == ReleaseKind::Abandon {
                // `begin_release` has done this too, but the grant may have been recorded since.
                leases.abandon(id);
            }
            leases.finish_release(id, key, reply, || self.runtime.now())
        })
    }

    /// Stops reclaiming a lease that is being handed over to another process.
    pub(crate) fn detached(&self, id: LeaseId) {
        self.with(|state| state.leases.set_aside(id));
    }

    /// Reassigns leases after slots have migrated. `owner` returns a record's current shard.
    /// Returns the shards on which leases must be reclaimed.
    pub(crate) fn reassign_shards(&self, owner: impl Fn(&str) -> Option<usize>) -> BTreeSet<usize> {
        self.with(|ProcessState { leases, servers, .. }| {
            let confirmed_until = |shard| match servers.latest(shard) {
                Some(server) => server.grants_confirmed_until(),
                // Of an unknown server, no grant is confirmed.
                None => Some(Timestamp::ORIGIN),
            };
            let moved = leases.move_to(owner, confirmed_until, self.runtime.now());
            // The servers without a registration were kept only for that check.
            servers.forget_unused();
            moved
        })
    }

    /// Forgets a lease that another process has ended, and notifies its holder.
    ///
    /// `key` is `None` for a pub/sub message that names no key. With plain keys, no message does.
    /// With records, such a message reports a release by id, which is a revocation only if this
    /// process still holds the lease.
    pub(crate) fn revoked(&self, id: LeaseId, key: Option<&LockKey>) {
        let now = self.runtime.now();
        let was_held = self.with(|ProcessState { leases, .. }| {
            let was_held = leases.held(id).is_some();
            leases.remove_revoked(id, now);
            was_held
        });

        match key {
            Some(key) => self.revocations.notify_revoked_on(id, key),
            None if was_held || self.stores == Stores::PlainKeys => {
                self.revocations.notify_revoked(id);
            }
            None => {}
        }
    }
}

/// A waiter. Until this is dropped, this process counts as a holder.
#[derive(Debug)]
pub(crate) struct Waiting<'a>(&'a Process);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.with(|state| state.leases.demand.remove_waiter());
    }
}
