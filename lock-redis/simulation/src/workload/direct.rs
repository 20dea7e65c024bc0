//! A client that calls the backend without a `Locker`. Nothing renews its leases, notifies it of a
//! loss, or releases its abandoned requests.

use std::time::Duration;

use futures::FutureExt as _;
use leasehold::{
    Holder, Limit, LockKey, Mode, Result, Ttl,
    backend::{AcquireRequest, Grant, TryAcquire},
};

use super::{Worker, entry::LogEntry};
use crate::{
    client_log::{EndReason, HeldLease, RequestOptions, SEMAPHORE_LIMIT},
    rng::SeededRng,
    share::Share,
    workload_config::Role,
};

impl Worker {
    /// Acquires, holds and releases one random key. The TTL never varies, because a new primary
    /// waits only for the longest TTL that it knows of.
    pub(super) async fn direct_round(&self, rng: &mut SeededRng) -> Result<()> {
        let key = self.workload.pick_key(rng);
        let share = if self.key(key).starts_with('s') { Share::Permits(1) } else { Share::All };
        let ttl = Duration::from_millis(self.workload.ttls[0].into());
        let is_hasty = self.role() == Role::Hasty;

        let (entry, request, held) = self.acquire_directly(key, share, ttl, is_hasty).await?;
        if let Some(held) = held {
            self.sleep(rng.duration_below(self.workload.holds).min(held.remaining())).await;
            self.request_more_permits(&request, &held).await;
            entry.end(EndReason::Done);
        } else {
            self.sleep(rng.duration_below(&[1, 8_000])).await;
        }

        self.node.backend().release(request.key(), request.id()).await.map(drop)
    }

    /// Tries to acquire a key, and returns the lease if it is granted. With `is_hasty`, the
    /// response is never read.
    pub(super) async fn acquire_directly(
        &self,
        key: usize,
        share: Share,
        ttl: Duration,
        is_hasty: bool,
    ) -> Result<(LogEntry<'_>, AcquireRequest, Option<HeldLease>)> {
        let runtime = self.node.runtime();
        let mode = match share {
            Share::All => Mode::Exclusive,
            Share::Read => Mode::READ,
            Share::Permits(_) => Mode::Shared { limit: Limit::new(SEMAPHORE_LIMIT)? },
        };

        let options = RequestOptions {
            may_outlast_guard: true,
            ..RequestOptions::new(share, ttl, Duration::ZERO)
        };
        let entry = self.log_request(&[key], options);
        let name = LockKey::new(self.key(key))?;
        let request = AcquireRequest::new(name, runtime.lease_id(), Ttl::new(ttl)?)
            .with_mode(mode, share.permits().max(1))?
            .with_holder(Holder::new(entry.request.to_string())?);

        let granted = self.try_twice(&request, is_hasty).await;
        let held = granted.map(|Grant { token, ttl, since }| HeldLease::Direct {
            id: request.id(),
            token,
            until: since + ttl.get() * 98 / 100,
            runtime: runtime.clone(),
        });

        match &held {
            Some(held) => entry.record_guard(0, held.clone()),
            None => entry.end(EndReason::Cancelled),
        }
        Ok((entry, request, held))
    }

    /// Makes an attempt, and retries once with the same id if the outcome is unknown.
    async fn try_twice(&self, request: &AcquireRequest, is_hasty: bool) -> Option<Grant> {
        let backend = self.node.backend();
        for _ in 0..2 {
            let mut attempt = backend.try_acquire(request);
            let response =
                if is_hasty { (&mut attempt).now_or_never() } else { Some((&mut attempt).await) };
            match response {
                Some(Ok(TryAcquire::Granted(grant))) => return Some(grant),
                Some(Ok(TryAcquire::Held(_))) => return None,
                Some(Err(_)) | None => self.sleep(Duration::from_millis(50)).await,
            }
        }
        None
    }

    /// Throughout a storm, asks to keep more permits than the lease has. That must have no effect.
    async fn request_more_permits(&self, request: &AcquireRequest, held: &HeldLease) {
        let backend = self.node.backend();
        while self.is_in_storm() && held.is_valid() {
            if let Some(downgrader) = backend.downgrader() {
                let _refused =
                    downgrader.keep_permits(request.key(), request.id(), SEMAPHORE_LIMIT).await;
            }
            self.sleep(Duration::from_millis(300)).await;
        }
    }
}
