//! The optional operations: batches, administration, downgrades, votes and handovers.

use std::sync::Weak;

use async_trait::async_trait;
use leasehold::{
    Downgrade, Error, Extension, FencingToken, KeyPage, LeaseId, ListRequest, LockBackend as _,
    LockKey, Result, Revoked, Timestamp, Ttl,
    backend::{
        AdminBackend, BatchBackend, DowngradeBackend, ExtendRequest, HandoverBackend, Raise,
        Resume, ResumeRequest, RevocationListener, VotingBackend,
    },
};

use super::{MemoryBackend, Route, Shared, respond, with_faults};
use crate::{
    list,
    state::{Refusal, State, WakeUp},
    waiters::Wakers,
};

#[async_trait]
impl BatchBackend for MemoryBackend {
    async fn extend_many(
        &self,
        leases: &[ExtendRequest],
        deadline: Timestamp,
    ) -> Vec<Result<Extension>> {
        if self.injects_faults() {
            let work = |_| async { Ok(self.next_hop().extend_many(leases, deadline).await) };
            let keys = leases.iter().map(|lease| &lease.key);
            let results = self.with_faults("extend_many", keys, None, work).await;
            return results.unwrap_or_else(|error| vec![Err(error); leases.len()]);
        }

        let extend = |lease: &ExtendRequest| Ok(self.extend_lease(&lease.key, lease.id, lease.ttl));
        respond(leases.iter().map(extend).collect()).await
    }
}

#[async_trait]
impl AdminBackend for MemoryBackend {
    async fn revoke(&self, key: &LockKey) -> Result<Revoked> {
        with_faults!(self.revoke(key), [key]);

        let revoked = self.end_leases(key, State::revoke);
        for id in &revoked {
            self.shared.revocation_listeners.notify_revoked_on(*id, key);
        }
        respond(Ok(Revoked { leases: revoked.len() })).await
    }

    async fn revoke_lease(&self, key: &LockKey, token: FencingToken) -> Result<Revoked> {
        with_faults!(self.revoke_lease(key, token) as "revoke", [key]);

        let revoked = self.end_leases(key, |state, now| state.revoke_lease(now, token));
        if let Some(id) = revoked {
            self.shared.revocation_listeners.notify_revoked_on(id, key);
        }
        respond(Ok(Revoked { leases: usize::from(revoked.is_some()) })).await
    }

    /// Lists the keys in sorted order, without duplicates. Every page except the last is full.
    async fn list(&self, request: &ListRequest) -> Result<KeyPage> {
        with_faults!(self.list(request), []);

        let Shared { runtime, keys, .. } = &*self.shared;
        respond(Ok(list::list(keys, runtime.clock(), request))).await
    }

    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        match &self.route {
            Route::Host(host) => host.listeners.add(listener),
            Route::Server | Route::Direct => self.shared.revocation_listeners.add(listener),
        }
    }
}

#[async_trait]
impl DowngradeBackend for MemoryBackend {
    async fn downgrade(&self, key: &LockKey, id: LeaseId) -> Result<Downgrade> {
        with_faults!(self.downgrade(key, id), [key]);
        respond(self.reduce_lease(key, |state, now| state.downgrade(now, id))).await
    }

    async fn keep_permits(&self, key: &LockKey, id: LeaseId, permits: u32) -> Result<Downgrade> {
        with_faults!(self.keep_permits(key, id, permits), [key]);
        respond(self.reduce_lease(key, |state, now| state.keep_permits(now, id, permits))).await
    }
}

impl MemoryBackend {
    /// Calls `change`, which lets a lease take less of the key, and wakes the waiters that are
    /// granted the rest.
    fn reduce_lease(
        &self,
        key: &LockKey,
        change: impl FnOnce(&mut State, Timestamp) -> (Result<Downgrade, Refusal>, Vec<WakeUp>),
    ) -> Result<Downgrade> {
        let Shared { runtime, keys, .. } = &*self.shared;
        let outcome = keys.with_existing(runtime.clock(), key, |entry, now| {
            let (outcome, wake_ups) = change(&mut entry.state, now);
            (outcome, entry.waiters.wakers(&entry.state, &wake_ups))
        });

        outcome
            .unwrap_or(Ok(Downgrade::Lost))
            .map_err(|refusal| Error::from(refusal).with_operation("downgrade").with_key(key))
    }
}

#[async_trait]
impl VotingBackend for MemoryBackend {
    /// Raises the fencing token of a lease.
    async fn raise(&self, key: &LockKey, id: LeaseId, token: FencingToken) -> Result<Raise> {
        with_faults!(self.raise(key, id, token), [key]);

        let Shared { runtime, keys, .. } = &*self.shared;
        let outcome = keys.with_existing(runtime.clock(), key, |entry, now| {
            (entry.state.raise(now, id, token), Wakers::default())
        });
        respond(Ok(outcome.unwrap_or(Raise::Lost))).await
    }
}

#[async_trait]
impl HandoverBackend for MemoryBackend {
    async fn detach(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        with_faults!(self.detach(key, id, ttl), [key]);
        self.extend(key, id, ttl).await
    }

    async fn resume(&self, request: &ResumeRequest) -> Result<Resume> {
        with_faults!(self.resume(request), request.to().keys());

        let Shared { runtime, keys, .. } = &*self.shared;
        let key = request.to().key();
        let outcome = keys.with_existing(runtime.clock(), key, |entry, now| {
            (entry.state.take_over(now, request), entry.waiters.wakers(&entry.state, &[]))
        });

        let response = outcome
            .unwrap_or(Ok(Resume::Lost))
            .map_err(|refusal| Error::from(refusal).with_operation("resume").with_key(key));
        respond(response).await
    }
}
