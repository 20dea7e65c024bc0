//! Remembers the lease ids of acquires and releases that got no response, because such a call may
//! still reach the server. It also remembers which leases were *delivered* to their callers.
//!
//! What happened to an id's acquire decides how the id is released:
//!
//! | Its acquire | Its release |
//! |---|---|
//! | always got a response | is an ordinary one |
//! | got no response, but a retry delivered the lease to the caller | leaves a tombstone, with which the server rejects a late duplicate |
//! | got no response, and no lease was delivered | abandons the id, which also ends a minimum hold |
//! | was withdrawn: cancelled before it was sent | is not sent either |

use std::{
    collections::BTreeMap,
    sync::{
        MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use leasehold::{__internal::Mutex, LeaseId, Runtime, Timestamp, backend::AcquireRequest};

use crate::args::{AcquireArgs, ReleaseKind};

/// The ids whose release may need special care. Each is forgotten once no call for it can arrive.
#[derive(Debug)]
pub(crate) struct UncertainIds {
    ids: Mutex<Ids>,
    /// An upper bound on the entries in `ids`, not counting `delivered`. It is usually zero, which
    /// lets most calls skip the mutex.
    max_entries: AtomicUsize,
    runtime: Runtime,
    /// How long after it was sent a call may still reach the server.
    max_transit: Duration,
}

/// Each map has the time until which an id is remembered.
#[derive(Debug, Default)]
struct Ids {
    /// Ids whose acquire had no response.
    acquires: BTreeMap<LeaseId, Timestamp>,
    /// Ids whose caller has received the lease. Only those are stored whose release could otherwise
    /// be mistaken for an abandonment: they are in `acquires` too, or have a minimum hold.
    delivered: BTreeMap<LeaseId, Timestamp>,
    /// Ids whose release had no response. The next release may find that the lease has ended.
    releases: BTreeMap<LeaseId, Timestamp>,
    /// Ids whose caller gave up before any acquire was sent. They need no release.
    withdrawals: BTreeMap<LeaseId, Timestamp>,
    /// When to remove expired ids next.
    next_prune: Timestamp,
}

impl UncertainIds {
    pub(crate) fn new(runtime: Runtime, max_transit: Duration) -> Self {
        Self { ids: Mutex::default(), max_entries: AtomicUsize::new(0), runtime, max_transit }
    }

    /// Begins an attempt of an acquire. If an earlier attempt was withdrawn, this undoes that.
    pub(crate) fn begin_acquire<'a>(&'a self, args: &'a AcquireArgs) -> InFlightAcquire<'a> {
        args.dispatch.reopen();
        if self.may_have_entries() {
            self.ids.lock().withdrawals.remove(&args.request.id());
        }
        InFlightAcquire { uncertain_ids: self, args: Some(args) }
    }

    /// Whether this id was never sent to a server, and never will be.
    pub(crate) fn is_withdrawn(&self, id: LeaseId) -> bool {
        self.may_have_entries() && self.ids.lock().withdrawals.contains_key(&id)
    }

    /// Records an acquire that got no response. If possible, the request is withdrawn instead, so
    /// that it is never sent.
    pub(crate) fn record_unanswered_acquire(&self, args: &AcquireArgs) {
        let id = args.request.id();
        let now = self.runtime.now();
        let mut ids = self.lock_and_prune(now);

        // The server can't know the id from another request, or from an earlier attempt.
        let is_new_to_server = args.request.has_single_use_id() && !ids.acquires.contains_key(&id);
        if is_new_to_server && args.dispatch.try_withdraw() {
            ids.withdrawals.insert(id, now + self.max_transit);
        } else {
            // The server may have granted a minimum hold, which only an abandonment can end.
            let hold = args.request.min_hold().unwrap_or_default();
            ids.acquires.insert(id, now + self.max_transit + hold);
        }
        self.recount(&ids);
    }

    /// Call this once the server has released an id in `acquires`. Its minimum hold no longer
    /// matters, so the id is now kept only while a call may be in transit.
    pub(crate) fn shorten_unanswered_acquire(&self, id: LeaseId) {
        let now = self.runtime.now();
        if let Some(until) = self.lock_and_prune(now).acquires.get_mut(&id) {
            *until = (*until).min(now + self.max_transit);
        }
    }

    /// Call this just before the caller receives the lease for `request`. From then on, a release
    /// keeps the minimum hold, and reports whether the lease was lost.
    pub(crate) fn remember_delivery(&self, request: &AcquireRequest) {
        if request.min_hold().is_none() && !self.may_have_entries() {
            return;
        }

        let now = self.runtime.now();
        let mut ids = self.lock_and_prune(now);
        let hold_ends = request.min_hold().map(|hold| now + hold);
        let acquire_kept_until = ids.acquires.get(&request.id()).copied();
        // The later of the two times, if there is either.
        if let Some(until) = hold_ends.max(acquire_kept_until) {
            ids.delivered.insert(request.id(), until);
        }
    }

    /// How to release `id`, according to the table at the top of this file.
    pub(crate) fn release_kind(&self, id: LeaseId) -> ReleaseKind {
        if !self.may_have_entries() {
            return ReleaseKind::Plain;
        }
        let ids = self.lock_and_prune(self.runtime.now());
        if !ids.acquires.contains_key(&id) {
            ReleaseKind::Plain
        } else if ids.delivered.contains_key(&id) {
            ReleaseKind::Tombstone
        } else {
            ReleaseKind::Abandon
        }
    }

    /// Remembers that a release of `id` had no response.
    pub(crate) fn record_unanswered_release(&self, id: LeaseId) {
        let now = self.runtime.now();
        let mut ids = self.lock_and_prune(now);
        ids.releases.insert(id, now + self.max_transit);
        self.recount(&ids);
    }

    /// Whether an earlier release of `id` had no response. This also forgets that release.
    pub(crate) fn take_unanswered_release(&self, id: LeaseId) -> bool {
        self.may_have_entries()
            && self.lock_and_prune(self.runtime.now()).releases.remove(&id).is_some()
    }

    fn may_have_entries(&self) -> bool {
        self.max_entries.load(Ordering::Acquire) > 0
    }

    fn recount(&self, ids: &Ids) {
        self.max_entries.store(
            ids.acquires.len() + ids.releases.len() + ids.withdrawals.len(),
            Ordering::Release,
        );
    }

    /// Locks the ids, and periodically removes the expired ones.
    fn lock_and_prune(&self, now: Timestamp) -> MutexGuard<'_, Ids> {
        let mut ids = self.ids.lock();
        if now >= ids.next_prune {
            ids.acquires.retain(|_, until| *until > now);
            ids.delivered.retain(|_, until| *until > now);
            ids.releases.retain(|_, until| *until > now);
            ids.withdrawals.retain(|_, until| *until > now);
            ids.next_prune = now + self.max_transit / 4;
            self.recount(&ids);
        }
        ids
    }
}

/// A guard for an acquire in flight. Dropping it without [`settle`](Self::settle), as a cancelled
/// call does, calls [`UncertainIds::record_unanswered_acquire`].
#[derive(Debug)]
pub(crate) struct InFlightAcquire<'a> {
    uncertain_ids: &'a UncertainIds,
    /// `None` once the acquire is settled.
    args: Option<&'a AcquireArgs>,
}

impl InFlightAcquire<'_> {
    /// Records that this attempt can no longer reach the server.
    pub(crate) fn settle(mut self) {
        self.args = None;
    }
}

impl Drop for InFlightAcquire<'_> {
    fn drop(&mut self) {
        if let Some(args) = self.args {
            self.uncertain_ids.record_unanswered_acquire(args);
        }
    }
}
