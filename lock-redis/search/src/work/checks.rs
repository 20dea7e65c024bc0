//! The calls that a program makes only to check their answers: queries, calls under an id that has
//! no lease, and fenced accesses.

use std::time::Duration;

use leasehold::{
    Downgrade, Extension, Guard, Lease, LeaseId, LeaseInfo, Limit, LockKey, Mode, Release, Result,
    Ttl,
    backend::{AcquireRequest, ExtendRequest, TryAcquire},
    fenced::{Fence, FencedAccess, FencedStore as _},
};
use leasehold_redis::FencedRedis;

use super::{Program, entry::Entry};
use crate::{
    book::{LIMIT, Tenure},
    dice::Dice,
    expectation::{Access, Excuse},
    habits::SHORT_TTLS,
    share::Share,
};

/// How long the calls of one step may take on well servers.
const CALL_TIME: Duration = Duration::from_millis(500);

impl Program {
    /// Checks a new guard against its request and its server, and watches it for some time.
    pub(super) async fn check_guard(&self, entry: &Entry<'_>, lease: &Lease, time: Duration) {
        let Tenure { terms, requested_at, .. } = self.book.open().tenures[entry.request];
        let is_whole = lease.remaining() + (self.now() - requested_at) * 2 >= terms.ttl * 98 / 100;
        entry.expect(is_whole, "a guard is shorter than its ttl", Excuse::AnyFault);
        // Only a quorum has no such part. It may name a rival that has the vote of a minority.
        if self.node.backend().admin().is_some()
            && let Ok(state) = self.locker.inspect(lease.key().clone()).await
        {
            let label = entry.request.to_string();
            let is_its = |it: &LeaseInfo| {
                it.holder.label() == Some(&label)
                    && it.token == lease.token()
                    && it.mode.is_exclusive() == (terms.share == Share::All)
                    && !it.released
            };
            let is_shown = state.leases.iter().any(is_its);
            entry.expect(
                is_shown || !lease.is_valid(),
                "`inspect` hides a lease",
                Excuse::AnyFault,
            );
        }
        let is_free = matches!(self.locker.is_locked(lease.key().clone()).await, Ok(false));
        entry.expect(!(is_free && lease.is_valid()), "a held key is called free", Excuse::Servers);
        let has_power = self.has_power(lease.key(), self.node.runtime().lease_id()).await;
        entry.expect(!has_power, "a foreign id has changed a lease", Excuse::Nothing);
        self.check_batch(entry, lease).await;
        if let Share::Permits(permits) = terms.share {
            self.check_permits(entry, lease, permits).await;
        }
        let warning = lease.remaining().min(terms.ttl / 5);
        self.within(time.min(self.until.saturating_sub(self.now())), lease.expiring()).await;
        entry.expect(lease.remaining() >= warning, "`expiring` is late", Excuse::AnyFault);
    }

    /// Each lease of a batch has its own ttl and its own answer. The judge sees if one is too long.
    async fn check_batch(&self, entry: &Entry<'_>, lease: &Lease) {
        let (backend, runtime) = (self.node.backend(), self.node.runtime());
        let Some((batch, long)) = backend.batch().zip(Ttl::new(SHORT_TTLS).ok()) else { return };
        let both = [(runtime.lease_id(), long), (lease.id(), Ttl::MIN)]
            .map(|(id, ttl)| ExtendRequest { key: lease.key().clone(), id, ttl });
        if let [Ok(foreign), Ok(own)] =
            batch.extend_many(&both, runtime.now() + CALL_TIME).await[..]
        {
            let is_right =
                foreign == Extension::Lost && (own == Extension::Extended || !lease.is_valid());
            entry.expect(is_right, "a batch has mixed its answers up", Excuse::Servers);
        }
    }

    async fn check_permits(&self, entry: &Entry<'_>, lease: &Lease, permits: u32) {
        let free = self.semaphore(&self.locker, lease.key().as_str()).available().await;
        let is_hidden = free.is_ok_and(|free| free + permits > LIMIT) && lease.is_valid();
        entry.expect(!is_hidden, "a held permit is called free", Excuse::Servers);
        let is_raised = lease.is_valid()
            && matches!(self.ask_beyond_the_limit(lease.key()).await, Ok(TryAcquire::Granted(_)));
        entry.expect(
            !(is_raised && lease.is_valid()),
            "a semaphore has two limits",
            Excuse::Servers,
        );
    }

    async fn ask_beyond_the_limit(&self, key: &LockKey) -> Result<TryAcquire> {
        let request = AcquireRequest::new(key.clone(), self.node.runtime().lease_id(), Ttl::MIN);
        let request = request.with_mode(Mode::Shared { limit: Limit::new(LIMIT + 1)? }, 1)?;
        self.node.backend().try_acquire(&request).await
    }

    /// Whether the backend extends or narrows a lease for this id. It is released too, and the
    /// judge sees if that ends the lease of another.
    pub(super) async fn has_power(&self, key: &LockKey, id: LeaseId) -> bool {
        let backend = self.node.backend();
        let extended = self.within(CALL_TIME, backend.extend(key, id, Ttl::MIN)).await;
        let narrowed = match backend.downgrader() {
            Some(it) if key.as_str().starts_with('s') => {
                self.within(CALL_TIME, it.keep_permits(key, id, 1)).await
            }
            Some(it) => self.within(CALL_TIME, it.downgrade(key, id)).await,
            None => None,
        };
        self.within(CALL_TIME, backend.release(key, id)).await;
        matches!(extended, Some(Ok(Extension::Extended)))
            || matches!(narrowed, Some(Ok(Downgrade::Downgraded)))
    }

    /// Releases a lease, and now and then goes on using its id.
    pub(super) async fn release(&self, entry: &Entry<'_>, guard: Guard, dice: &mut Dice) {
        let lease = guard.lease().clone();
        let answer = guard.release().await;
        entry.answered(&answer);
        entry.expect(!lease.is_valid(), "a released lease is valid", Excuse::Nothing);
        if matches!(answer, Ok(Release::Released)) && dice.percent(self.habits.mix.rarities) {
            let has_power = self.has_power(lease.key(), lease.id()).await;
            entry.expect(!has_power, "a released id has changed a lease", Excuse::Servers);
            let is_granted = self.grants_a_late_copy(lease.key()).await;
            entry.expect(!is_granted, "a request was granted after its release", Excuse::AnyFault);
        }
    }

    /// Sends an acquire after the release that has given it up, as a network may.
    async fn grants_a_late_copy(&self, key: &LockKey) -> bool {
        let backend = self.node.backend();
        let request = AcquireRequest::new(key.clone(), self.node.runtime().lease_id(), Ttl::MIN);
        backend.release(key, request.id()).await.is_ok()
            && matches!(backend.try_acquire(&request).await, Ok(TryAcquire::Granted(_)))
    }

    /// Reads or changes the fenced value of a key, also if the lease is long over. The holder
    /// before may then wake up, and do the same.
    pub(super) async fn access_store(&self, entry: &Entry<'_>, lease: &Lease, dice: &mut Dice) {
        let Some(store) = &self.store else { return };
        let Tenure { key, terms, narrowed, .. } = self.book.open().tenures[entry.request];
        let fence = lease.fence();
        let is_right = if fence.shared { terms.share != Share::All } else { narrowed.is_none() };
        entry.expect(is_right, "a fence has another mode than its lease", Excuse::Nothing);
        let before = self.book.open().accesses.iter().rfind(|it| it.key == key).map(|it| it.fence);
        for fence in [fence].into_iter().chain(before.filter(|_| dice.percent(30))) {
            self.access(store, entry, fence, dice).await;
        }
    }

    async fn access(&self, store: &FencedRedis, entry: &Entry<'_>, fence: Fence, dice: &mut Dice) {
        let key = self.book.open().tenures[entry.request].key;
        let access = Access { key, fence, is_done: false };
        let is_stale =
            self.book.open().accesses.iter().any(|it| it.is_done && it.fences_off(&access));
        self.book.open().accesses.push(access);
        let name = format!("value {key}");
        let answer = match dice.number(0..5) {
            0 | 1 if !fence.shared => store.write(&name, fence, b"value").await.map(is_done),
            2 if !fence.shared => store.remove(&name, fence).await.map(is_done),
            _ => store.read(&name, fence).await.map(is_done),
        };
        let Ok(is_done) = answer else { return };
        let may_be_stale = self.book.open().accesses.iter().any(|it| it.fences_off(&access));
        self.book.open().accesses.push(Access { is_done, ..access });
        entry.expect(!(is_done && is_stale), "a store has admitted an old fence", Excuse::Nothing);
        entry.expect(
            is_done || may_be_stale,
            "a store has refused the newest fence",
            Excuse::Nothing,
        );
        if is_done && !fence.shared && dice.percent(10) {
            let twin = Fence { owner: self.node.runtime().lease_id(), ..fence };
            let is_admitted = store.read(&name, twin).await.is_ok_and(|it| it.or_lost().is_ok());
            entry.expect(!is_admitted, "a store has admitted a token twice", Excuse::Nothing);
        }
    }
}

fn is_done<T>(access: FencedAccess<T>) -> bool {
    access.or_lost().is_ok()
}
