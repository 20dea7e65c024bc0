//! Calls that a holder makes only to check their responses: queries, calls with an id that has no
//! lease, and accesses to a fenced store.

use std::time::Duration;

use leasehold::{
    Downgrade, Extension, Guard, Lease, LeaseId, LeaseInfo, Limit, LockKey, Mode, Release, Result,
    Ttl,
    backend::{AcquireRequest, ExtendRequest, TryAcquire},
    fenced::{Fence, FencedAccess, FencedStore as _},
};
use leasehold_redis::FencedRedis;

use super::{Worker, entry::LogEntry};
use crate::{
    client_log::{Acquisition, SEMAPHORE_LIMIT},
    expectation::{Access, Excuse},
    rng::SeededRng,
    share::Share,
    workload_config::QUARANTINE_MAX_TTL,
};

/// How long one call may take on healthy servers.
const CALL_TIME: Duration = Duration::from_millis(500);

impl Worker {
    /// Checks a new guard against its request and its server, and then watches it for up to `time`.
    pub(super) async fn check_guard(&self, entry: &LogEntry<'_>, lease: &Lease, time: Duration) {
        let Acquisition { options, requested_at, .. } = self.log.lock().acquisitions[entry.request];
        let has_full_ttl =
            lease.remaining() + (self.now() - requested_at) * 2 >= options.ttl * 98 / 100;
        entry.expect(has_full_ttl, "a guard is shorter than its ttl", Excuse::AnyFault);

        // A quorum, which has no admin interface, may report a rival that has a minority of the
        // votes.
        if self.node.backend().admin().is_some()
            && let Ok(state) = self.locker.inspect(lease.key().clone()).await
        {
            let label = entry.request.to_string();
            let is_this_lease = |info: &LeaseInfo| {
                info.holder.label() == Some(&label)
                    && info.token == lease.token()
                    && info.mode.is_exclusive() == (options.share == Share::All)
                    && !info.released
            };
            let is_shown = state.leases.iter().any(is_this_lease);
            entry.expect(
                is_shown || !lease.is_valid(),
                "`inspect` hides a lease",
                Excuse::AnyFault,
            );
        }

        let is_free = matches!(self.locker.is_locked(lease.key().clone()).await, Ok(false));
        entry.expect(!(is_free && lease.is_valid()), "a held key is called free", Excuse::Servers);

        let is_modified = self.try_to_modify(lease.key(), self.node.runtime().lease_id()).await;
        entry.expect(!is_modified, "a foreign id has changed a lease", Excuse::Nothing);

        self.check_batch(entry, lease).await;
        if let Share::Permits(permits) = options.share {
            self.check_permits(entry, lease, permits).await;
        }

        let warning = lease.remaining().min(options.ttl / 5);
        self.with_timeout(time.min(self.until.saturating_sub(self.now())), lease.expiring()).await;
        entry.expect(lease.remaining() >= warning, "`expiring` is late", Excuse::AnyFault);
    }

    /// Each lease of a batch must get its own TTL and response. The oracle detects a TTL that is
    /// too long.
    async fn check_batch(&self, entry: &LogEntry<'_>, lease: &Lease) {
        let backend = self.node.backend();
        let runtime = self.node.runtime();
        let Some((batch, long_ttl)) = backend.batch().zip(Ttl::new(QUARANTINE_MAX_TTL).ok()) else {
            return;
        };
        let requests = [(runtime.lease_id(), long_ttl), (lease.id(), Ttl::MIN)]
            .map(|(id, ttl)| ExtendRequest { key: lease.key().clone(), id, ttl });

        if let [Ok(foreign), Ok(own)] =
            batch.extend_many(&requests, runtime.now() + CALL_TIME).await[..]
        {
            let is_correct =
                foreign == Extension::Lost && (own == Extension::Extended || !lease.is_valid());
            entry.expect(is_correct, "a batch has mixed its answers up", Excuse::Servers);
        }
    }

    /// A semaphore must count the held permits, and must reject a request with a higher limit.
    async fn check_permits(&self, entry: &LogEntry<'_>, lease: &Lease, permits: u32) {
        let free = self.semaphore(&self.locker, lease.key().as_str()).available().await;
        let is_hidden = free.is_ok_and(|free| free + permits > SEMAPHORE_LIMIT) && lease.is_valid();
        entry.expect(!is_hidden, "a held permit is called free", Excuse::Servers);

        let is_raised = lease.is_valid()
            && matches!(self.try_with_higher_limit(lease.key()).await, Ok(TryAcquire::Granted(_)));
        entry.expect(
            !(is_raised && lease.is_valid()),
            "a semaphore has two limits",
            Excuse::Servers,
        );
    }

    async fn try_with_higher_limit(&self, key: &LockKey) -> Result<TryAcquire> {
        let request = AcquireRequest::new(key.clone(), self.node.runtime().lease_id(), Ttl::MIN);
        let request =
            request.with_mode(Mode::Shared { limit: Limit::new(SEMAPHORE_LIMIT + 1)? }, 1)?;
        self.node.backend().try_acquire(&request).await
    }

    /// Tries to extend, downgrade and release a lease with this id. Returns whether the extension
    /// or the downgrade succeeded. The oracle detects it if the release ends another holder's
    /// lease.
    pub(super) async fn try_to_modify(&self, key: &LockKey, id: LeaseId) -> bool {
        let backend = self.node.backend();
        let extended = self.with_timeout(CALL_TIME, backend.extend(key, id, Ttl::MIN)).await;
        let narrowed = match backend.downgrader() {
            Some(downgrader) if key.as_str().starts_with('s') => {
                self.with_timeout(CALL_TIME, downgrader.keep_permits(key, id, 1)).await
            }
            Some(downgrader) => self.with_timeout(CALL_TIME, downgrader.downgrade(key, id)).await,
            None => None,
        };

        self.with_timeout(CALL_TIME, backend.release(key, id)).await;
        matches!(extended, Some(Ok(Extension::Extended)))
            || matches!(narrowed, Some(Ok(Downgrade::Downgraded)))
    }

    /// Releases a lease, and sometimes checks that its id has no effect afterwards.
    pub(super) async fn release(&self, entry: &LogEntry<'_>, guard: Guard, rng: &mut SeededRng) {
        let lease = guard.lease().clone();
        let response = guard.release().await;
        entry.record_release(&response);
        entry.expect(!lease.is_valid(), "a released lease is valid", Excuse::Nothing);

        if matches!(response, Ok(Release::Released)) && rng.percent(self.workload.mix.rarities) {
            let is_modified = self.try_to_modify(lease.key(), lease.id()).await;
            entry.expect(!is_modified, "a released id has changed a lease", Excuse::Servers);
            let is_granted = self.acquire_after_release(lease.key()).await;
            entry.expect(!is_granted, "a request was granted after its release", Excuse::AnyFault);
        }
    }

    /// Sends an acquire after its own release, as a network may. Returns whether it was granted.
    async fn acquire_after_release(&self, key: &LockKey) -> bool {
        let backend = self.node.backend();
        let request = AcquireRequest::new(key.clone(), self.node.runtime().lease_id(), Ttl::MIN);
        backend.release(key, request.id()).await.is_ok()
            && matches!(backend.try_acquire(&request).await, Ok(TryAcquire::Granted(_)))
    }

    /// Accesses the key's fenced value, even if the lease has long expired. Sometimes repeats that
    /// with the previous fence, as a paused holder would when it wakes up.
    pub(super) async fn access_store(
        &self,
        entry: &LogEntry<'_>,
        lease: &Lease,
        rng: &mut SeededRng,
    ) {
        let Some(store) = &self.store else { return };
        let Acquisition { key, options, narrowed, .. } =
            self.log.lock().acquisitions[entry.request];

        let fence = lease.fence();
        let is_correct =
            if fence.shared { options.share != Share::All } else { narrowed.is_none() };
        entry.expect(is_correct, "a fence has another mode than its lease", Excuse::Nothing);

        let previous = self
            .log
            .lock()
            .accesses
            .iter()
            .rfind(|access| access.key == key)
            .map(|access| access.fence);
        for fence in [fence].into_iter().chain(previous.filter(|_| rng.percent(30))) {
            self.access(store, entry, fence, rng).await;
        }
    }

    /// Makes one random access, and checks that the store rejects exactly the stale fences.
    async fn access(
        &self,
        store: &FencedRedis,
        entry: &LogEntry<'_>,
        fence: Fence,
        rng: &mut SeededRng,
    ) {
        let key = self.log.lock().acquisitions[entry.request].key;
        let access = Access { key, fence, is_done: false };
        let is_stale =
            self.log.lock().accesses.iter().any(|other| other.is_done && other.fences_off(&access));
        self.log.lock().accesses.push(access);

        let name = format!("value {key}");
        let response = match rng.in_range(0..5) {
            0 | 1 if !fence.shared => store.write(&name, fence, b"value").await.map(is_done),
            2 if !fence.shared => store.remove(&name, fence).await.map(is_done),
            _ => store.read(&name, fence).await.map(is_done),
        };
        let Ok(is_done) = response else { return };

        let may_be_stale = self.log.lock().accesses.iter().any(|other| other.fences_off(&access));
        self.log.lock().accesses.push(Access { is_done, ..access });
        entry.expect(!(is_done && is_stale), "a store has admitted an old fence", Excuse::Nothing);
        entry.expect(
            is_done || may_be_stale,
            "a store has refused the newest fence",
            Excuse::Nothing,
        );

        if is_done && !fence.shared && rng.percent(10) {
            let same_token = Fence { owner: self.node.runtime().lease_id(), ..fence };
            let is_admitted =
                store.read(&name, same_token).await.is_ok_and(|access| access.or_lost().is_ok());
            entry.expect(!is_admitted, "a store has admitted a token twice", Excuse::Nothing);
        }
    }
}

fn is_done<T>(access: FencedAccess<T>) -> bool {
    access.or_lost().is_ok()
}
