//! The leases that this process holds or has just released.

use std::{
    collections::{BTreeSet, HashMap},
    mem,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use foldhash::fast::FixedState;
use leasehold::{
    __internal::Mutex, FencingToken, LeaseId, LockKey, Mode, Timestamp, Ttl, backend::Grant,
};

use super::{
    held::{Coverage, OwnLease},
    releases::{Ending, Releases, Releasing},
};
use crate::{args::AcquireArgs, connection::Epoch, reply::Freed, timing::DOUBT, watch};

/// The leases that this process has received, on all servers of a backend.
#[derive(Debug, Default)]
pub(super) struct Leases {
    pub(super) table: Mutex<Table>,
    changed: watch::Sender<()>,
    /// How many waiters there are. Each may be granted a lease at any moment.
    waiting: AtomicUsize,
    /// The longest ttl ever in use, in ns.
    longest_ever: AtomicU64,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) held: HashMap<LeaseId, OwnLease, FixedState>,
    pub(super) releases: Releases,
    /// The ends of leases that were [set aside](Leases::set_aside) before a server knew of them.
    aside: HashMap<LeaseId, Timestamp, FixedState>,
    /// The servers whose manifest names a lease that is no longer held there.
    pub(super) outdated: BTreeSet<usize>,
    /// The servers at which the call that corrects this has no answer.
    pub(super) unanswered: BTreeSet<usize>,
    /// The servers that may not know of a lease.
    pub(super) unaware: BTreeSet<usize>,
    /// Whether a task waits for the next change. So most changes wake nobody.
    watched: bool,
}

impl Table {
    fn remove(&mut self, id: LeaseId) -> Option<OwnLease> {
        let held = self.held.remove(&id)?;
        if held.cover.sent {
            self.outdated.insert(held.node);
        }
        Some(held)
    }

    /// Removes the leases that this server has first granted after `counted`, and their releases.
    pub(super) fn forget(&mut self, at: usize, counted: Timestamp) {
        let gone = self.held.extract_if(|_, held| held.began_after(at, counted));
        self.outdated.extend(gone.filter(|(_, held)| held.cover.sent).map(|_| at));
        self.releases.forget(at, counted);
    }

    /// Called when the whole manifest for this server is drafted.
    pub(super) fn begin_manifest(&mut self, at: usize) {
        if self.outdated.remove(&at) {
            self.unanswered.insert(at);
        }
    }

    /// The leases that are held, and those whose release or minimum hold is not over.
    pub(super) fn all(&mut self) -> impl Iterator<Item = &mut OwnLease> {
        let leaving = self.releases.open.values_mut().map(|open| &mut open.lease);
        self.held.values_mut().chain(leaving)
    }
}

impl Leases {
    /// The table, for a change that manifests may have to follow.
    pub(super) fn change(&self) -> MutexGuard<'_, Table> {
        let mut table = self.table.lock();
        if mem::take(&mut table.watched) {
            self.changed.send_replace(());
        }
        table
    }

    /// Is notified of the next change.
    pub(super) fn next_change(&self) -> watch::Receiver<()> {
        let mut table = self.table.lock();
        table.watched = true;
        self.changed.subscribe()
    }

    pub(super) fn is_held(&self, id: LeaseId) -> bool {
        self.table.lock().held.contains_key(&id)
    }

    pub(super) fn is_live(&self, id: LeaseId, now: Timestamp) -> bool {
        self.table.lock().held.get(&id).is_some_and(|held| held.until > now)
    }

    /// Whether this lease, or its minimum hold, must stay on the server.
    pub(super) fn has(&self, id: LeaseId, now: Timestamp) -> bool {
        let table = self.table.lock();
        let hold_ends = || table.releases.open.get(&id)?.lease.hold_ends(now);
        table.held.contains_key(&id) || table.aside.contains_key(&id) || hold_ends().is_some()
    }

    /// Whether this process has a lease or a minimum hold on this server, or waits for one
    /// anywhere.
    pub(super) fn has_any(&self, at: usize, now: Timestamp) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0 || self.has_leases(at, now)
    }

    /// Whether this process has a lease or a minimum hold on this server.
    pub(super) fn has_leases(&self, at: usize, now: Timestamp) -> bool {
        self.table.lock().all().any(|held| held.is_live(at, now))
    }

    /// Whether a release on this server has no answer yet.
    pub(super) fn is_releasing(&self, at: usize) -> bool {
        let table = self.table.lock();
        table.releases.open.values().any(|open| open.lease.node == at && open.is_unanswered())
    }

    /// Registers a waiter for a lease with this ttl. Until the returned value is dropped, this
    /// process counts as a holder.
    pub(super) fn wait(&self, ttl: Ttl) -> Waiting<'_> {
        self.uses(ttl.get());
        self.waiting.fetch_add(1, Ordering::Relaxed);
        Waiting(self)
    }

    fn uses(&self, ttl: Duration) {
        let ttl = u64::try_from(ttl.as_nanos()).unwrap_or(u64::MAX);
        if self.longest_ever.load(Ordering::Relaxed) < ttl {
            self.longest_ever.fetch_max(ttl, Ordering::Relaxed);
        }
    }

    /// Records a lease that was granted in this epoch. False if the epoch is over.
    pub(super) fn granted(
        &self,
        at: usize,
        epoch: &Epoch,
        args: &Arc<AcquireArgs>,
        grant: &Grant,
        may_delete: bool,
        recorded: Option<Timestamp>,
    ) -> bool {
        let request = &args.request;
        let lease = OwnLease {
            node: at,
            args: Arc::clone(args),
            keys: u64::MAX >> (64 - request.keys().len().clamp(1, 64)),
            token: grant.token,
            ttl: grant.ttl.get(),
            hold: request.min_hold().unwrap_or_default(),
            since: grant.since,
            until: grant.since + grant.ttl.get(),
            permits: None,
            recorded,
            on_server: true,
            has_moved: false,
            was_missed: false,
            may_delete,
            // No caller gets it unless its grant counts as contact.
            cover: Coverage { replicated: grant.since + DOUBT, ..Coverage::default() },
        };
        self.uses(lease.ttl);
        let mut table = self.change();
        // `leave` ends an epoch under the same lock. So it either sees this lease, or the epoch is
        // over here.
        let counts = !epoch.is_over();
        if counts && let Some(first) = table.held.insert(request.id(), lease) {
            // A caller may have the first grant only if that has counted.
            let recorded = first.recorded.filter(|_| first.node == at);
            table.held.entry(request.id()).and_modify(|held| held.recorded = recorded);
            table.outdated.extend(first.cover.sent.then_some(at));
        }
        counts
    }

    /// Records an extended lease. The answered call was sent at `sent`. False if the server has
    /// missed it for a time.
    pub(super) fn extended(&self, id: LeaseId, sent: Timestamp, ttl: Ttl) -> bool {
        self.change().held.get_mut(&id).is_none_or(|held| {
            held.ttl = held.ttl.max(ttl.get());
            held.until = held.until.max(sent + ttl.get());
            held.may_delete = false;
            !held.was_missed
        })
    }

    pub(super) fn raised(&self, id: LeaseId, token: FencingToken, now: Timestamp) {
        if let Some(held) = self.change().held.get_mut(&id).filter(|held| held.token < token) {
            held.token = token;
            revise(held, now);
        }
    }

    /// The permits that a lease keeps if the server accepts a downgrade, or this number. `None` if
    /// the server will change nothing.
    pub(super) fn narrowed(&self, id: LeaseId, permits: Option<u32>) -> Option<u32> {
        match (self.table.lock().held.get(&id)?.share(), permits) {
            ((Mode::Exclusive, _), None) => Some(1),
            ((Mode::Shared { .. }, held), Some(kept)) if kept <= held => Some(kept),
            _ => None,
        }
    }

    /// Changes the permits that a lease keeps. Returns the old value.
    pub(super) fn set_permits(
        &self,
        id: LeaseId,
        permits: Option<u32>,
        now: Timestamp,
    ) -> Option<u32> {
        let mut table = self.change();
        let held = table.held.get_mut(&id)?;
        revise(held, now);
        mem::replace(&mut held.permits, permits)
    }

    /// Called before the release of one key is sent.
    pub(super) fn releasing(&self, id: LeaseId, key: &LockKey, now: Timestamp) -> Releasing {
        let mut table = self.change();
        let Some(mut lease) = table.remove(id) else {
            // An earlier release had no answer, and may have deleted the record.
            let open = table.releases.open.get(&id).filter(|open| open.lease.bit(key) != 0);
            let deletes = open.and_then(|open| open.lease.as_granted());
            return Releasing { empties_manifest: false, deletes };
        };
        let (at, is_published, bit) = (lease.node, lease.cover.sent, lease.bit(key) & lease.keys);
        if lease.keys != bit {
            table.held.insert(id, OwnLease { keys: lease.keys & !bit, ..lease.clone() });
        }
        // Others could reclaim a published lease after its release, if nothing remembered that.
        lease.may_delete &= bit != 0 && !is_published && now < lease.until;
        let deletes = lease.as_granted();
        if bit != 0 {
            lease.keys = bit;
            table.releases.begin(id, lease, now);
        }
        let mut others = table.held.values();
        let empties_manifest =
            is_published && !others.any(|held| held.node == at && held.cover.sent);
        Releasing { empties_manifest, deletes }
    }

    /// Called when that release is answered.
    pub(super) fn released(
        &self,
        id: LeaseId,
        key: &LockKey,
        freed: Freed,
        now: impl Fn() -> Timestamp,
    ) -> Ending {
        self.table.lock().releases.end(id, key, freed, now)
    }

    /// Ends a lease that no caller has received, with its minimum hold.
    pub(super) fn abandoned(&self, id: LeaseId) {
        let mut table = self.change();
        let open = table.releases.open.remove(&id).map(|open| open.lease);
        for lease in [table.remove(id), open].into_iter().flatten() {
            table.releases.answered.push(&OwnLease { hold: Duration::ZERO, ..lease });
        }
    }

    /// Removes a lease that a renewal has not found. Its release may be the reason, and so stays.
    pub(super) fn not_extended(&self, id: LeaseId) {
        self.change().remove(id);
    }

    /// Removes a lease that is over, or that is not this process's to release.
    pub(super) fn lost(&self, id: LeaseId) {
        let mut table = self.change();
        table.remove(id);
        table.releases.open.remove(&id);
    }

    /// Removes a lease that must not be reclaimed, but is not over: a repeated acquire may find it,
    /// or another process resume it. If it is being reclaimed, it is not taken back.
    pub(super) fn set_aside(&self, id: LeaseId) {
        let mut table = self.change();
        if let Some(lease) = table.remove(id).filter(|lease| !lease.on_server) {
            table.aside.insert(id, lease.until);
        }
        table.releases.open.remove(&id);
    }

    /// The longest ttl of this process's leases on that server, and of what it may be waiting for
    /// on any server. Zero if there is neither.
    pub(super) fn longest(&self, at: usize, now: Timestamp) -> Duration {
        let mut table = self.table.lock();
        table.held.retain(|_, held| held.until > now);
        table.aside.retain(|_, until| *until > now);
        table.releases.expire(now);
        let held = table.held.values().filter(|it| it.is_live(at, now)).map(|it| it.ttl).max();
        let waits = self.waiting.load(Ordering::Relaxed) > 0;
        held.max(waits.then(|| self.longest_ever())).unwrap_or_default()
    }

    /// The longest ttl that this process ever used.
    pub(super) fn longest_ever(&self) -> Duration {
        Duration::from_nanos(self.longest_ever.load(Ordering::Relaxed))
    }

    /// Forgets the longest ttl, since this process is about to end. Returns whether there was one.
    pub(super) fn forget_longest(&self) -> bool {
        self.longest_ever.swap(0, Ordering::Relaxed) > 0
    }
}

/// Neither its grant nor earlier manifests describe this lease any more. It gets the usual time for
/// the next replication.
pub(super) fn revise(held: &mut OwnLease, now: Timestamp) {
    let cover = &mut held.cover;
    held.may_delete = false;
    cover.revision = cover.revision.wrapping_add(1);
    cover.published = Timestamp::ORIGIN;
    cover.replicated = cover.replicated.min(now + DOUBT);
}

/// A registered waiter. Until this is dropped, this process counts as a holder.
#[derive(Debug)]
pub(crate) struct Waiting<'a>(&'a Leases);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}
