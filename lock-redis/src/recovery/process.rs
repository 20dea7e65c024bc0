//! The leases and waiters of this process on all servers of a backend, and who is notified of a
//! loss.

use std::{
    collections::{BTreeSet, HashSet},
    sync::{
        Arc, MutexGuard, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use leasehold::{
    __internal::Mutex,
    LeaseId, LockKey, Result, Runtime, Ttl,
    backend::{RevocationListener, RevocationListeners},
    observe,
};

use super::{
    leases::{Leases, Waiting},
    releases::{Ending, Releasing},
    trust::Trusts,
};
use crate::{config::RedisConfig, reply::Freed};

/// How many revocations are remembered at most, since their messages may never arrive.
const MOST_ANNOUNCED: usize = 4096;

/// What the registrations of a backend share. Without quarantine no lease is recorded here.
#[derive(Debug)]
pub(crate) struct Process {
    /// The channel on which it listens, the same at each server.
    pub(crate) channel: Arc<str>,
    pub(super) leases: Leases,
    pub(super) trusts: Trusts,
    /// The listeners that are notified of lost leases.
    pub(crate) revocations: RevocationListeners,
    is_watched: AtomicBool,
    /// Whether it has voted in a quorum, which passes on no notifications.
    pub(super) votes: AtomicBool,
    announced: Announced,
    pub(crate) runtime: Runtime,
}

impl Process {
    pub(crate) fn new(config: &RedisConfig) -> Result<Self> {
        Ok(Self {
            channel: config.keyspace()?.process(&config.runtime.lease_id().expose_hex()).into(),
            leases: Leases::default(),
            trusts: Trusts::default(),
            revocations: RevocationListeners::default(),
            is_watched: AtomicBool::new(false),
            votes: AtomicBool::new(false),
            announced: Announced::default(),
            runtime: config.runtime.clone(),
        })
    }

    /// Notifies `listener` of lost leases from now on.
    pub(crate) fn watch(&self, listener: Weak<dyn RevocationListener>) {
        self.revocations.add(listener);
        self.is_watched.swap(true, Ordering::AcqRel);
    }

    /// Whether it has ever had a listener. This writes the flag, as [`watch`](Self::watch) does. So
    /// of two callers at the same time, one sees what the other did before.
    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched.fetch_or(false, Ordering::AcqRel)
    }

    /// Whether a holder learns of it when its lease is given up as unconfirmed.
    pub(super) fn notifies_holders(&self) -> bool {
        self.is_watched() && !self.votes.load(Ordering::Relaxed)
    }

    /// Registers a waiter for a lease with this ttl.
    pub(crate) fn wait(&self, ttl: Ttl) -> Waiting<'_> {
        self.leases.wait(ttl)
    }

    /// Takes note that a lease will be downgraded, or keep only so many permits. From now on others
    /// may get the rest, so the lease must not be reclaimed with more. Returns what undoes that, in
    /// case the server refuses.
    pub(crate) fn narrow(&self, id: LeaseId, permits: Option<u32>) -> impl FnOnce() {
        let set = move |permits| self.leases.set_permits(id, permits, self.runtime.now());
        let before = self.leases.narrowed(id, permits).map(|kept| set(Some(kept)));
        move || before.into_iter().for_each(|permits| _ = set(permits))
    }

    /// Called before a holder's release is sent.
    pub(crate) fn releasing(&self, id: LeaseId, key: &LockKey) -> Releasing {
        self.leases.releasing(id, key, self.runtime.now())
    }

    /// Called when that release is answered.
    pub(crate) fn released(&self, id: LeaseId, key: &LockKey, freed: Freed) -> Ending {
        self.leases.released(id, key, freed, || self.runtime.now())
    }

    /// Called before a lease is released that no caller has received.
    pub(crate) fn abandoned(&self, id: LeaseId) {
        self.leases.abandoned(id);
    }

    /// Lets the next heartbeats remove this process from the servers' lists, unless it holds
    /// something. Returns whether it has used a lock since this was last called.
    pub(crate) fn sign_off(&self) -> bool {
        self.leases.forget_longest()
    }

    /// Removes a lease that is on its way to another process.
    pub(crate) fn detached(&self, id: LeaseId) {
        self.leases.set_aside(id);
    }

    /// Removes a lease that the server no longer has, and notifies its holder.
    pub(super) fn lose(&self, id: LeaseId) {
        self.leases.lost(id);
        self.revocations.notify_revoked(id);
    }

    /// Notifies the holder of a lease that came back after the server had granted locks without it.
    /// The lease stays until it is released, since its holder still works.
    pub(super) fn missed(&self, id: LeaseId) {
        if self.leases.missed(id) {
            observe::warn!(
                "a lease is lost: the server did not know of it for a time, and may have granted \
                 its key to another"
            );
            self.revocations.notify_revoked(id);
        }
    }

    /// Whether a lease that is still held was [missed](Self::missed).
    pub(crate) fn was_missed(&self, id: LeaseId) -> bool {
        self.leases.table.lock().held.get(&id).is_some_and(|held| held.was_missed)
    }

    /// Called when keys have moved to other servers. `at` says which server has a record now, by
    /// the number of its registration. Returns the servers that must learn of a lease.
    pub(crate) fn move_to(&self, at: impl Fn(&str) -> Option<usize>) -> BTreeSet<usize> {
        self.leases.move_to(at, &self.trusts.counted(), self.runtime.now())
    }

    /// Notifies the holder of a lease that was revoked on this key. This process has revoked it, or
    /// a message has named the key.
    pub(crate) fn revoked_on(&self, id: LeaseId, key: &LockKey) {
        if self.announced.ids().insert(id) {
            self.leases.lost(id);
            self.revocations.notify_revoked_on(id, key);
        }
    }

    /// Handles a message without a key. It is the last one of a revocation, and the only one that
    /// older versions send.
    pub(crate) fn revoked(&self, id: LeaseId) {
        if !self.announced.ids().remove(&id) {
            self.lose(id);
        }
    }

    /// Called when a subscription begins. Earlier messages may have been lost.
    pub(crate) fn listens(&self) {
        self.announced.ids().clear();
        self.revocations.notify_may_have_missed();
    }
}

/// Revoked leases whose holders were notified before the message arrived.
#[derive(Debug, Default)]
struct Announced(Mutex<HashSet<LeaseId>>);

impl Announced {
    fn ids(&self) -> MutexGuard<'_, HashSet<LeaseId>> {
        let mut ids = self.0.lock();
        if ids.len() >= MOST_ANNOUNCED {
            ids.clear();
        }
        ids
    }
}
