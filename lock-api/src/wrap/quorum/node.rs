//! A server as a node of a quorum.

use std::sync::Arc;

use async_trait::async_trait;

use crate::{
    Acquire, AcquireRequest, AdminBackend, BatchBackend, Capabilities, DowngradeBackend, Error,
    Extension, FencingToken, HandoverBackend, KeyState, KeySummary, LeaseId, LockBackend, LockKey,
    Raise, Release, Result, Runtime, Timestamp, TryAcquire, Ttl, VotingBackend,
};

/// A server and its number, which is mixed into each lease id. So a server that was given twice, under two names perhaps, refuses its
/// second vote instead of repeating the first.
#[derive(Debug)]
pub(super) struct Seat {
    pub(super) server: Arc<dyn LockBackend>,
    pub(super) number: u8,
}

impl Seat {
    const fn id(&self, id: LeaseId) -> LeaseId {
        let mut bytes = id.expose_bytes();
        bytes[15] ^= self.number;
        LeaseId::from_bytes(bytes)
    }

    fn request(&self, request: &AcquireRequest) -> AcquireRequest {
        request.with_id(self.id(request.id()))
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for Seat {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        self.server.try_acquire(&self.request(request)).await
    }

    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        self.server.acquire(&self.request(request), deadline).await
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.server.extend(key, self.id(id), ttl).await
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        self.server.release(key, self.id(id)).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        self.server.inspect(key).await
    }

    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        self.server.summary(key).await
    }

    fn capabilities(&self) -> Capabilities {
        self.server.capabilities()
    }

    fn runtime(&self) -> &Runtime {
        self.server.runtime()
    }

    /// A quorum does not use batches, administration or downgrades, so nothing is forwarded here.
    fn batch(&self) -> Option<&dyn BatchBackend> {
        None
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        None
    }

    fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
        None
    }

    async fn sign_off(&self) {
        self.server.sign_off().await;
    }

    fn voter(&self) -> Option<&dyn VotingBackend> {
        self.server.voter().map(|_| self as &dyn VotingBackend)
    }

    fn handover(&self) -> Option<&dyn HandoverBackend> {
        None
    }
}

#[async_trait]
impl VotingBackend for Seat {
    async fn raise(&self, key: &LockKey, id: LeaseId, token: FencingToken) -> Result<Raise> {
        match self.server.voter() {
            Some(voter) => voter.raise(key, self.id(id), token).await,
            None => Err(Error::unsupported("the server can't vote")),
        }
    }
}
