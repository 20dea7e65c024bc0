//! The optional backend traits of [`Remote`].

use std::sync::Weak;

use futures::FutureExt as _;
use leasehold::{
    Downgrade, Extension, FencingToken, LeaseId, LockKey, Result, Revoked, Timestamp, Ttl,
    async_trait,
    backend::{
        AdminBackend, BatchBackend, Cursor, DowngradeBackend, ExtendRequest, HandoverBackend,
        KeyPage, ListRequest, LockBackend as _, Raise, Resume, ResumeRequest, RevocationListener,
        VotingBackend,
    },
};
use leasehold_memory::MemoryBackend;

use super::{Change, Remote, RemoteBug};

#[async_trait]
impl BatchBackend for Remote {
    async fn extend_many(
        &self,
        leases: &[ExtendRequest],
        deadline: Timestamp,
    ) -> Vec<Result<Extension>> {
        let responses =
            change!(self, Change::Batch, [leases], |db| db.extend_many(&leases, deadline));
        let delivered = self.deliver(Change::Batch, responses).await;
        delivered.unwrap_or_else(|error| vec![Err(error); leases.len()])
    }
}

#[async_trait]
impl AdminBackend for Remote {
    async fn revoke(&self, key: &LockKey) -> Result<Revoked> {
        let response = change!(self, Change::Revocation, [key], |db| db.revoke(&key))?;
        if self.has_bug(RemoteBug::RepeatsRevocations) && self.restarts_in_flight().await {
            return self.revoke(key).await;
        }
        self.deliver(Change::Revocation, response).await
    }

    async fn revoke_lease(&self, key: &LockKey, token: FencingToken) -> Result<Revoked> {
        let response = change!(self, Change::Revocation, [key], |db| db.revoke_lease(&key, token))?;
        self.deliver(Change::Revocation, response).await
    }

    async fn list(&self, request: &ListRequest) -> Result<KeyPage> {
        if !self.has_bug(RemoteBug::PagesByOffset) {
            return self.server.memory().list(request).await;
        }

        let everything = ListRequest::new(request.prefix())?.page_size(ListRequest::MAX_PAGE)?;
        let all = self.server.memory().list(&everything).await?.keys;
        let offset = request.cursor().map_or(0, |cursor| cursor.as_str().parse().unwrap());
        let next = offset + request.page();
        let next = (next < all.len()).then(|| Cursor::new(next.to_string()));
        Ok(KeyPage { keys: all.into_iter().skip(offset).take(request.page()).collect(), next })
    }

    fn watch_revocations(&self, _listener: Weak<dyn RevocationListener>) {}
}

#[async_trait]
impl DowngradeBackend for Remote {
    async fn downgrade(&self, key: &LockKey, id: LeaseId) -> Result<Downgrade> {
        let id = self.affected_lease(Change::Downgrade, key, id).await?;
        let response = change!(self, Change::Downgrade, [key], |db| db.downgrade(&key, id))?;
        self.deliver(Change::Downgrade, response).await
    }

    async fn keep_permits(&self, key: &LockKey, id: LeaseId, permits: u32) -> Result<Downgrade> {
        let id = self.affected_lease(Change::ReturnOfPermits, key, id).await?;
        let response =
            change!(self, Change::ReturnOfPermits, [key], |db| db.keep_permits(&key, id, permits))?;
        self.deliver(Change::ReturnOfPermits, response).await
    }
}

#[async_trait]
impl VotingBackend for Remote {
    async fn raise(&self, key: &LockKey, id: LeaseId, token: FencingToken) -> Result<Raise> {
        let id = self.affected_lease(Change::Raise, key, id).await?;
        let response = change!(self, Change::Raise, [key], |db| db.raise(&key, id, token))?;
        self.deliver(Change::Raise, response).await
    }
}

#[async_trait]
impl HandoverBackend for Remote {
    async fn detach(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.extend(key, id, ttl).await
    }

    async fn resume(&self, request: &ResumeRequest) -> Result<Resume> {
        self.server.record_request(request.to());
        let from = self.affected_lease(Change::Resume, request.to().key(), request.from()).await?;
        let request =
            ResumeRequest::new(from, request.to().clone()).unwrap_or_else(|_| request.clone());
        let request = &request;

        let response = change!(self, Change::Resume, [request], |db| db.resume(&request))?;
        self.deliver(Change::Resume, response).await
    }
}
