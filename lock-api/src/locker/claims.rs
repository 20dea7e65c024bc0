//! The leases of [`Election::claim`](crate::Election::claim), which have no guard that tells when
//! their work ends. They end with their process instead.
//!
//! If its election is dropped, a claim is *parked*: it is neither renewed nor released, since the
//! work may still be running. It keeps others out for the rest of its TTL, and its locker can take
//! it up again for as long as the server has it.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, Weak},
    time::Duration,
};

use foldhash::fast::RandomState;

use super::{Guard, Locker, closing::closed_error, core::Core};
use crate::{
    Effect, Extension, FencingToken, Leadership, LockKey, Result, Timestamp,
    backend::Grant,
    lease::{End, record::Record},
    mutex::Mutex,
    observe,
    runtime::exit_hooks::{ExitHook, add_exit_hook},
};

/// An election that is dropped this soon after its claim may be a temporary, whose work begins only
/// then. So may its locker.
const TEMPORARY_LIFETIME: Duration = Duration::from_secs(1);

/// A key, and the label of its holder unless that is the locker's.
pub(crate) type ClaimName = (LockKey, Option<String>);

/// Where an election keeps its claim.
pub(crate) type ClaimSlot = Mutex<Option<Leadership>>;

#[derive(Debug, Default)]
pub(super) struct Claims(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The slots of the elections that have had a claim.
    slots: Vec<Weak<ClaimSlot>>,
    parked: HashMap<ClaimName, Parked, RandomState>,
    has_exit_hook: bool,
}

#[derive(Debug)]
struct Parked {
    record: Arc<Record>,
    was_temporary: bool,
    /// When the lease has certainly ended on the server.
    forget_at: Timestamp,
}

impl Parked {
    fn new(record: Arc<Record>, was_temporary: bool, now: Timestamp) -> Self {
        // The second TTL allows for drift, and for an extension that is still on its way.
        let forget_at = now + record.longest_ttl() * 2;
        Self { record, was_temporary, forget_at }
    }
}

impl Claims {
    fn slots(&self) -> Vec<Arc<ClaimSlot>> {
        self.0.lock().slots.iter().filter_map(Weak::upgrade).collect()
    }

    fn park(&self, name: ClaimName, lease: Parked, now: Timestamp) {
        let parked = &mut self.0.lock().parked;
        // Sweeping only before the map would grow keeps the cost per insert constant.
        if parked.len() == parked.capacity() {
            parked.retain(|_, lease| now < lease.forget_at);
        }
        parked.insert(name, lease);
    }

    fn unpark(&self, name: &ClaimName, now: Timestamp) -> Option<Parked> {
        self.0.lock().parked.remove(name).filter(|lease| now < lease.forget_at)
    }

    fn unpark_all(&self, now: Timestamp) -> Vec<(ClaimName, Parked)> {
        let parked = mem::take(&mut self.0.lock().parked);
        let mut leases = Vec::from_iter(parked);
        leases.retain(|(_, lease)| now < lease.forget_at);
        // The order of a hash map would make a seeded run differ each time.
        leases.sort_by(|(a, _), (b, _)| a.cmp(b));
        leases
    }
}

impl Core {
    /// Releases all claims in the background. Their elections are no owners from now on.
    pub(super) fn end_claims(&self) {
        for slot in self.claims.slots() {
            let claim = slot.lock().take();
            drop(claim);
        }
        for (_, lease) in self.claims.unpark_all(self.runtime().now()) {
            self.release_orphaned(&lease.record);
        }
    }

    /// Releases the parked claims of a locker that is being dropped, except for temporaries. Those
    /// pass to a copy of the locker, which lasts until they expire or the process exits.
    pub(super) fn leave_claims(&self) {
        let now = self.runtime().now();
        let (temporaries, older): (Vec<_>, Vec<_>) =
            self.claims.unpark_all(now).into_iter().partition(|(_, lease)| lease.was_temporary);
        for (_, lease) in older {
            self.release_orphaned(&lease.record);
        }

        let last_end = temporaries.iter().map(|(_, lease)| lease.forget_at).max();
        let Some(last_end) = last_end.filter(|_| self.runtime().has_thread()) else { return };
        let heir = Arc::new(self.sibling());
        heir.claims.0.lock().parked.extend(temporaries);
        heir.end_claims_at_exit();

        let expiry = self.runtime().sleep_until(last_end);
        self.runtime().spawn(Box::pin(async move {
            expiry.await;
            drop(heir);
        }));
    }

    fn end_claims_at_exit(self: &Arc<Self>) {
        let had_exit_hook = mem::replace(&mut self.claims.0.lock().has_exit_hook, true);
        if !had_exit_hook {
            add_exit_hook(self.runtime(), Arc::<Self>::downgrade(self));
        }
    }
}

impl ExitHook for Core {
    fn before_exit(&self, _in_progress: Box<dyn Send>) {
        // A thread that is ending waits for each release as it hands that over.
        self.end_claims();
    }

    fn needs_main_thread(&self) -> bool {
        true
    }
}

/// An attempt to take up a parked lease. If it is dropped unfinished, the lease is parked again.
struct Unparking<'a> {
    core: &'a Core,
    parked: Option<(ClaimName, Parked)>,
    /// The lease's new record. It is registered before the call, so that it misses no revocation.
    record: Arc<Record>,
}

impl Drop for Unparking<'_> {
    fn drop(&mut self) {
        let now = self.core.runtime().now();
        if !self.record.has_guard() {
            self.core.keeper.forget(self.record.id());
            self.record.end(End::Released, now);
        }
        if let Some((name, lease)) = self.parked.take() {
            self.core.claims.park(name, Parked::new(lease.record, lease.was_temporary, now), now);
        }
    }
}

impl Guard {
    /// Stops renewing the lease without releasing it. A lease that is lost is released as usual.
    /// `claimed_at` is when the election got the lease.
    pub(crate) fn park(self, label: Option<String>, claimed_at: Timestamp) {
        let core = Arc::clone(&self.core);
        let name = (self.key().clone(), label);
        let record = Arc::clone(&self.record);
        let now = core.runtime().now();

        if self.is_valid() && self.disown() {
            core.runtime().notify_simulator(|sim| sim.note_parked(record.id()));
            let was_temporary = now.since(claimed_at) < TEMPORARY_LIFETIME;
            if was_temporary {
                observe::dropped_as_owner(&name.0);
            }
            core.claims.park(name, Parked::new(record, was_temporary, now), now);
        }
    }
}

impl Locker {
    /// Lets a shutdown or the exit of the process end the claim in this slot.
    pub(crate) fn register_claim(&self, slot: &Arc<ClaimSlot>) {
        self.core.end_claims_at_exit();

        let slots = &mut self.core.claims.0.lock().slots;
        if slots.len() == slots.capacity() {
            slots.retain(|slot| slot.strong_count() > 0);
        }
        slots.push(Arc::downgrade(slot));
    }

    /// Extends a parked lease by its TTL and returns a new guard for it. Returns `None` if there is
    /// no such lease, or if it has ended. After an error or a cancellation it stays parked.
    pub(crate) async fn unpark(&self, name: ClaimName) -> Result<Option<Guard>> {
        let core = &self.core;
        let since = core.runtime().now();
        let Some(parked) = core.claims.unpark(&name, since) else { return Ok(None) };
        let token = parked.record.token().unwrap_or(FencingToken::MIN);
        let record = Arc::new(parked.record.with_id(parked.record.id()));
        core.start();
        core.keeper.register(Arc::clone(&record));
        let mut attempt =
            Unparking { core, parked: Some((name, parked)), record: Arc::clone(&record) };

        let key = record.request().key();
        let ttl = record.terms().ttl;
        let extending = core.backend().extend(key, record.id(), ttl);
        let extended = core.within(core.config().op_timeout_for(ttl), "extend", extending).await;
        if observe::report_error("extend", Some(key), extended)? == Extension::Lost {
            attempt.parked = None;
            return Ok(None);
        }

        let grant = Grant { token, ttl, since };
        if !record.accept_grant(&grant, core.runtime().now(), || 0.0, || core.closing.has_begun()) {
            return Err(closed_error(Effect::None).with_key(key));
        }
        attempt.parked = None;
        core.keeper.granted(record.id(), since);
        Ok(Some(Guard::new(Arc::clone(core), Arc::clone(&record))))
    }

    /// Returns a guard with which to release a parked lease. The guard is not valid.
    pub(crate) fn take_parked(&self, name: &ClaimName) -> Option<Guard> {
        let parked = self.core.claims.unpark(name, self.core.runtime().now())?;
        Some(Guard::new(Arc::clone(&self.core), parked.record))
    }
}
