//! Puts a prefix before every key.

use std::sync::Weak;

use async_trait::async_trait;

use crate::{
    Capabilities, Downgrade, Error, Extension, FencingToken, HealthReport, KeyPage, KeyState,
    KeySummary, LeaseId, ListRequest, ListedKey, LockBackend, LockKey, Release, Result, Revoked,
    Runtime, Timestamp, Ttl,
    backend::{
        Acquire, AcquireRequest, AdminBackend, BatchBackend, Connecting, DowngradeBackend,
        ExtendRequest, HandoverBackend, Raise, Resume, ResumeRequest, RevocationListener,
        TryAcquire, VotingBackend, downgrader_of, handover_of,
    },
    value::check_text,
};

/// A wrapper that prefixes every key, so that tenants, environments or tests can share a server.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
/// use std::sync::Arc;
/// use leasehold::{Locker, wrap::Prefix};
/// use leasehold_memory::MemoryBackend;
///
/// let server = Arc::new(MemoryBackend::new());
/// let a = Locker::new(Prefix::new(Arc::clone(&server), "tenant-a:")?);
/// let b = Locker::new(Prefix::new(server, "tenant-b:")?);
///
/// // Both tenants hold their own "report" at the same time.
/// let report_of_a = a.lock("report").await?;
/// let report_of_b = b.lock("report").await?;
/// report_of_a.finish().await?;
/// report_of_b.finish().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Prefix<B> {
    inner: B,
    prefix: String,
}

impl<B: LockBackend> Prefix<B> {
    /// Wraps `inner`, and prepends `prefix` to every key.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if the prefix is empty, contains a control
    /// character, or is too long to leave room for a key.
    pub fn new(inner: B, prefix: impl Into<String>) -> Result<Self> {
        let prefix = prefix.into();
        // A byte is left for the key.
        check_text("prefix", &prefix, 1..=LockKey::MAX_LEN - 1)?;
        Ok(Self { inner, prefix })
    }

    fn key(&self, key: &LockKey) -> Result<LockKey> {
        key.prefixed(&self.prefix)
    }

    /// A key of `inner` without the prefix; `None` if it does not begin with it.
    fn strip_prefix(&self, key: &LockKey) -> Option<LockKey> {
        LockKey::new(key.as_str().strip_prefix(&self.prefix)?).ok()
    }

    /// Removes the prefix from the key that an error names, because the caller knows the key
    /// without it.
    fn unprefixed<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|error| match error.key().and_then(|key| self.strip_prefix(key)) {
            Some(own) => error.with_key(&own),
            None => error,
        })
    }

    fn request(&self, request: &AcquireRequest) -> Result<AcquireRequest> {
        request.map_keys(|key| self.key(key))
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl<B: LockBackend> LockBackend for Prefix<B> {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        self.unprefixed(self.inner.try_acquire(&self.request(request)?).await)
    }

    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        self.unprefixed(self.inner.acquire(&self.request(request)?, deadline).await)
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.unprefixed(self.inner.extend(&self.key(key)?, id, ttl).await)
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        self.unprefixed(self.inner.release(&self.key(key)?, id).await)
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        self.unprefixed(self.inner.inspect(&self.key(key)?).await)
    }

    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        self.unprefixed(self.inner.summary(&self.key(key)?).await)
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn runtime(&self) -> &Runtime {
        self.inner.runtime()
    }

    fn batch(&self) -> Option<&dyn BatchBackend> {
        self.inner.batch().map(|_| self as &dyn BatchBackend)
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        self.inner.admin().map(|_| self as &dyn AdminBackend)
    }

    fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
        self.inner.downgrader().map(|_| self as &dyn DowngradeBackend)
    }

    async fn check_health(&self) -> Result<HealthReport> {
        self.inner.check_health().await
    }

    fn fence_name(&self, key: &LockKey) -> String {
        // A key that is too long with its prefix is never granted.
        self.inner.fence_name(self.key(key).as_ref().unwrap_or(key))
    }

    fn first_connection(&self) -> Option<Connecting<'_>> {
        self.inner.first_connection()
    }

    async fn sign_off(&self) -> Result<()> {
        self.inner.sign_off().await
    }

    fn voter(&self) -> Option<&dyn VotingBackend> {
        self.inner.voter().map(|_| self as &dyn VotingBackend)
    }

    fn handover(&self) -> Option<&dyn HandoverBackend> {
        self.inner.handover().map(|_| self as &dyn HandoverBackend)
    }

    fn inner_backend(&self) -> Option<&dyn LockBackend> {
        Some(&self.inner)
    }
}

#[async_trait]
impl<B: LockBackend> BatchBackend for Prefix<B> {
    async fn extend_many(
        &self,
        leases: &[ExtendRequest],
        deadline: Timestamp,
    ) -> Vec<Result<Extension>> {
        let Some(inner) = self.inner.batch() else {
            return fail_each(leases, || Error::unsupported("the inner backend has no batches"));
        };

        let renamed: Result<Vec<_>> = leases
            .iter()
            .map(|lease| Ok(ExtendRequest { key: self.key(&lease.key)?, ..lease.clone() }))
            .collect();
        match renamed {
            Ok(renamed) => {
                let results = inner.extend_many(&renamed, deadline).await;
                results.into_iter().map(|result| self.unprefixed(result)).collect()
            }
            Err(error) => {
                fail_each(leases, || Error::invalid("key", &error, "valid with its prefix"))
            }
        }
    }
}

fn fail_each(leases: &[ExtendRequest], error: impl Fn() -> Error) -> Vec<Result<Extension>> {
    leases.iter().map(|_| Err(error())).collect()
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl<B: LockBackend> AdminBackend for Prefix<B> {
    async fn revoke(&self, key: &LockKey) -> Result<Revoked> {
        match self.inner.admin() {
            Some(admin) => self.unprefixed(admin.revoke(&self.key(key)?).await),
            None => Err(Error::unsupported("the inner backend can't revoke")),
        }
    }

    async fn revoke_lease(&self, key: &LockKey, token: FencingToken) -> Result<Revoked> {
        match self.inner.admin() {
            Some(admin) => self.unprefixed(admin.revoke_lease(&self.key(key)?, token).await),
            None => Err(Error::unsupported("the inner backend can't revoke")),
        }
    }

    async fn list(&self, request: &ListRequest) -> Result<KeyPage> {
        let Some(admin) = self.inner.admin() else {
            return Err(Error::unsupported("the inner backend can't list"));
        };
        let KeyPage { keys, next } = admin.list(&request.prefixed(&self.prefix)?).await?;

        // A key of `inner` that is only the prefix is no key of this wrapper.
        let own =
            |listed: ListedKey| Some(ListedKey { key: self.strip_prefix(&listed.key)?, ..listed });
        Ok(KeyPage { keys: keys.into_iter().filter_map(own).collect(), next })
    }

    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        if let Some(admin) = self.inner.admin() {
            admin.watch_revocations(listener);
        }
    }
}

#[async_trait]
impl<B: LockBackend> DowngradeBackend for Prefix<B> {
    async fn downgrade(&self, key: &LockKey, id: LeaseId) -> Result<Downgrade> {
        let inner = downgrader_of(&self.inner)?;
        self.unprefixed(inner.downgrade(&self.key(key)?, id).await)
    }

    async fn keep_permits(&self, key: &LockKey, id: LeaseId, permits: u32) -> Result<Downgrade> {
        let inner = downgrader_of(&self.inner)?;
        self.unprefixed(inner.keep_permits(&self.key(key)?, id, permits).await)
    }
}

#[async_trait]
impl<B: LockBackend> VotingBackend for Prefix<B> {
    async fn raise(&self, key: &LockKey, id: LeaseId, token: FencingToken) -> Result<Raise> {
        match self.inner.voter() {
            Some(inner) => self.unprefixed(inner.raise(&self.key(key)?, id, token).await),
            None => Err(Error::unsupported("the inner backend can't vote")),
        }
    }
}

#[async_trait]
impl<B: LockBackend> HandoverBackend for Prefix<B> {
    async fn detach(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.unprefixed(handover_of(&self.inner)?.detach(&self.key(key)?, id, ttl).await)
    }

    async fn resume(&self, request: &ResumeRequest) -> Result<Resume> {
        let request = ResumeRequest::new(request.from(), self.request(request.to())?)?;
        self.unprefixed(handover_of(&self.inner)?.resume(&request).await)
    }
}
