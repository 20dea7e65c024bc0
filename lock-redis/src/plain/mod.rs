//! A backend that shares its locks with other libraries, by using the same keys.

mod freed;

use std::{
    fmt,
    sync::{
        OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures::{FutureExt as _, future::OptionFuture};
use leasehold::{
    Backoff, Capabilities, Capability, Error, Extension, FencingToken, HealthReport, KeyPage,
    KeyState, KeySummary, LeaseId, ListRequest, LockBackend, LockKey, Release, Result, Revoked,
    Runtime, Timestamp, Ttl,
    backend::{
        Acquire, AcquireRequest, AdminBackend, BatchBackend, Connecting, DowngradeBackend,
        ExtendRequest, Raise, RevocationListener, TryAcquire, VotingBackend, poll_acquire_woken,
    },
};

use crate::{
    backend::{RedisBackend, about},
    config::RedisConfig,
    health::Health,
};
use freed::{Freed, Watch};

/// Keys on the server expire at whole milliseconds, and a ttl is rounded up to one.
const RESOLUTION: Duration = Duration::from_millis(2);

/// Locks that other libraries respect: redis-py, redlock, redsync, rslock, and others that take a
/// key with `SET key value NX PX ttl`, compare the value before they delete it, and wait by trying
/// again. Use them to move to Leasehold one service at a time, or if services of both kinds will
/// stay.
///
/// The [`LockKey`] is the key's name on the server, byte for byte. If the other library puts
/// something before the name, add it with a [`Prefix`](leasehold::wrap::Prefix). Server and
/// database number must be the same, too. The page `migration` of [`leasehold::guide`] lists the
/// names and options of the common libraries.
///
/// [`RedisBackend`] does not see these locks, and this backend does not see those of
/// `RedisBackend`. To move on to `RedisBackend`, first deploy a version that takes both locks, this
/// one first. When all processes run it, wait for the longest ttl. Then deploy a version that takes
/// only the lock of `RedisBackend`.
///
/// ```no_run
/// # async fn example() -> leasehold::Result<()> {
/// use leasehold::{Locker, wrap::Prefix};
/// use leasehold_redis::PlainRedis;
///
/// let plain = PlainRedis::connect("redis://locks/0").await?;
/// let locker = Locker::new(Prefix::new(plain, "mutex:")?);
///
/// // Holds the key `mutex:order:7` while the work runs, and stops the work if it is lost.
/// let lock = locker.lock("order:7").keep_alive();
/// lock.with(async |lease| println!("order 7 is ours, with token {}", lease.token())).await?;
/// # Ok(()) }
/// ```
///
/// # Guaranteed
/// Mutual exclusion, among all clients that compare the value before they delete it. Leases taken
/// with Leasehold also have fencing tokens, which grow even if other libraries held the key in
/// between. Everything else that a [`Locker`](leasehold::Locker) promises holds too, except order.
///
/// # Not guaranteed
/// - **Order**: waiters poll, and get a released key up to 250 ms late. They get it at once if the
///   server publishes keyspace events (`notify-keyspace-events` with `K`, `g` and `x`) and is not
///   part of a Cluster.
/// - **Fencing of other libraries**: their holders have no token, so a resource can't refuse a late
///   one.
/// - **Restarts**: if the server has lost its data, Leasehold stores the locks of its running
///   processes again before it grants new ones. Other libraries grant at once, also keys that are
///   still held.
/// - **Expiry**: a client of another library that locked without a ttl and crashed holds the key
///   until somebody deletes it.
/// - **A key that somebody deletes** is free at once; its holder notices at its next renewal.
///
/// One key at a time, exclusively: a request for several keys or for a shared lease is
/// [`Unsupported`](leasehold::ErrorKind::Unsupported).
///
/// # Cancellation safety
/// As [`LockBackend`] requires: after a dropped call, [`release`](LockBackend::release) of its id
/// cleans up.
#[derive(Clone)]
pub struct PlainRedis {
    pub(crate) redis: RedisBackend,
    freed: Freed,
}

impl PlainRedis {
    /// Connects to the server at a url, or with the settings of a [`RedisConfig`]. Their prefix is
    /// for what Leasehold stores besides the keys, such as the last fencing tokens.
    ///
    /// # Errors
    /// As [`RedisBackend::connect`].
    pub async fn connect(server: impl Into<RedisConfig>) -> Result<Self> {
        let config = server.into().on_plain_keys();
        let freed = Freed::new(config.database()?);
        Ok(Self { redis: config.connect().await?, freed })
    }

    /// As [`connect`](Self::connect), but in the background: see [`RedisConfig::connect_lazy`].
    ///
    /// # Errors
    /// As [`RedisConfig::validate`].
    pub fn connect_lazy(server: impl Into<RedisConfig>) -> Result<Self> {
        let config = server.into().on_plain_keys();
        let freed = Freed::new(config.database()?);
        Ok(Self { redis: config.connect_lazy()?, freed })
    }

    /// As [`RedisBackend::health`].
    ///
    /// # Errors
    /// As [`RedisBackend::health`].
    ///
    /// # Cancellation safety
    /// Changes nothing.
    pub async fn health(&self) -> Result<Health> {
        self.redis.health().await
    }
}

/// Refuses a request that plain keys can't serve.
fn fits(request: &AcquireRequest) -> Result<()> {
    let lacks = if request.keys().len() > 1 {
        "several keys in one request: take them one after the other, in the same order everywhere"
    } else if !request.mode().is_exclusive() {
        "shared leases: use `RedisBackend` for readers and permits"
    } else {
        return Ok(());
    };

    let error = Error::unsupported(format!("plain keys have no {lacks}"));
    Err(error.with_operation("acquire").with_key(request.key()))
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for PlainRedis {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        fits(request)?;
        let connected = self.redis.connected(None).await;
        let core = &connected.map_err(about("try_acquire", request.key()))?.core;
        if !core.nodes.same_slot(&core.keyspace.all_of(request.key())) {
            let message = "a Cluster can't keep this key's token beside it: leave out its braces, or put text between them";
            let error = Error::unsupported(message);
            return Err(error.with_operation("acquire").with_key(request.key()));
        }

        self.redis.try_acquire(request).await
    }

    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        let has_tried = AtomicBool::new(false);
        let watch = OnceLock::new();
        // A free key needs no notification, so only the second try subscribes. It follows at once.
        let freed = || {
            let subscribe = || watch.get_or_init(|| self.freed.watch(request.key(), &self.redis));
            let watch = has_tried.swap(true, Ordering::Relaxed).then(subscribe);
            OptionFuture::from(watch.map(Watch::until_freed)).map(drop)
        };
        poll_acquire_woken(self, request, deadline, &Backoff::default(), freed).await
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.redis.extend(key, id, ttl).await
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        self.redis.release(key, id).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        self.redis.inspect(key).await
    }

    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        self.redis.summary(key).await
    }

    fn capabilities(&self) -> Capabilities {
        let plain = Capabilities::new(RESOLUTION).with_silence_detection().with_all([
            Capability::MinHold,
            Capability::Admin,
            Capability::Batch,
        ]);
        match self.redis.capabilities().longest_ttl() {
            Some(longest) => plain.with_longest_ttl(longest),
            None => plain,
        }
    }

    fn runtime(&self) -> &Runtime {
        self.redis.runtime()
    }

    fn batch(&self) -> Option<&dyn BatchBackend> {
        Some(self)
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        Some(self)
    }

    fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
        None
    }

    async fn check_health(&self) -> Result<HealthReport> {
        self.redis.check_health().await
    }

    fn fence_name(&self, key: &LockKey) -> String {
        key.as_str().to_owned()
    }

    fn first_connection(&self) -> Option<Connecting<'_>> {
        self.redis.first_connection()
    }

    async fn sign_off(&self) {
        self.redis.sign_off().await;
    }

    fn voter(&self) -> Option<&dyn VotingBackend> {
        Some(self)
    }

    fn handover(&self) -> Option<&dyn leasehold::backend::HandoverBackend> {
        None
    }

    fn inner_backend(&self) -> Option<&dyn LockBackend> {
        None
    }
}

#[async_trait]
impl BatchBackend for PlainRedis {
    async fn extend_many(
        &self,
        leases: &[ExtendRequest],
        deadline: Timestamp,
    ) -> Vec<Result<Extension>> {
        self.redis.extend_many(leases, deadline).await
    }
}

#[async_trait]
impl AdminBackend for PlainRedis {
    /// Ends only leases of Leasehold. If another library holds the key, this fails with
    /// [`Foreign`](leasehold::ErrorKind::Foreign) and leaves the value, which may not even be a
    /// lock. If its holder is gone for good, delete the key.
    async fn revoke(&self, key: &LockKey) -> Result<Revoked> {
        self.redis.revoke(key).await
    }

    /// Lists the keys in use that Leasehold holds, or held a few seconds ago (within the
    /// [`retention`](RedisConfig::retention), if one is set), with whoever holds them now. Other
    /// keys are missing.
    async fn list(&self, request: &ListRequest) -> Result<KeyPage> {
        self.redis.list(request).await
    }

    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        self.redis.watch_revocations(listener);
    }
}

#[async_trait]
impl VotingBackend for PlainRedis {
    async fn raise(&self, key: &LockKey, id: LeaseId, token: FencingToken) -> Result<Raise> {
        VotingBackend::raise(&self.redis, key, id, token).await
    }
}

impl fmt::Debug for PlainRedis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PlainRedis").field(&self.redis).finish()
    }
}
