//! [`RedisBackend`]: how it connects, and the operations on one lock. The modules `health` and `preflight` add methods.

use std::{
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use futures::future::join_all;
use leasehold::{
    Acquire, AcquireRequest, AdminBackend, BatchBackend, Capabilities, Capability, Downgrade,
    DowngradeBackend, Effect, Error, ErrorKind, ExtendRequest, Extension, FencingToken, Grant,
    KeyPage, KeyState, KeySummary, LeaseId, ListRequest, LockBackend, LockKey, Raise, Release,
    Result, RevocationListener, Revoked, Runtime, Timestamp, TryAcquire, Ttl, VotingBackend,
    poll_acquire,
};

use crate::{
    args::AcquireArgs,
    config::RedisConfig,
    node::Resend,
    ops::{self, Core, RefusalLog, SentIds},
    queue::Queue,
    recovery::{Process, SHORT_QUARANTINE},
    reply::AcquireReply,
    topology::Nodes,
};

/// Locks on Redis or Valkey: on one primary, or spread over the primaries of a Cluster.
///
/// Every operation is one script and one round trip. The scripts use the server's clock. The script that releases a key grants it to the
/// next waiter. Cloning is cheap; clones share their connections.
///
/// # Not guaranteed
/// A request for *several* keys can be overtaken by requests for one of them (guarantee G6 does not hold): [`acquire`](LockBackend::acquire)
/// tries again and again to take all keys at once, with jittered backoff, and joins no queue.
/// [`Locker::lock_all`](leasehold::Locker::lock_all) does more: if one of the keys stays busy, it waits in the queue of that key.
///
/// # Cancellation safety
/// As [`LockBackend`] requires: a dropped call may still take effect, and [`release`](LockBackend::release) of its id undoes that. If the
/// release reaches the server first, the server refuses the late call. A dropped [`acquire`](LockBackend::acquire) leaves the queue in the background.
#[derive(Clone)]
pub struct RedisBackend {
    /// The waiters of this backend, and the [`Core`] with everything else.
    pub(crate) queue: Arc<Queue>,
}

impl RedisBackend {
    /// Connects to the server at a url with the default settings, or with those of a [`RedisConfig`]. [`RedisConfig::new`] lists the forms
    /// of a url. If the server is a node of a Cluster, this connects to all primaries.
    ///
    /// # Errors
    /// - [`Invalid`](leasehold::ErrorKind::Invalid): the url can't be parsed, or a setting is out of bounds.
    /// - [`Unavailable`](leasehold::ErrorKind::Unavailable): the server can't be reached.
    /// - [`Denied`](leasehold::ErrorKind::Denied): the server refuses the credentials.
    /// - [`Unsupported`](leasehold::ErrorKind::Unsupported): the server is older than Redis 6.2 or Valkey 7.2, its settings are not safe
    ///   for locks (see [`RedisConfig::unsafe_settings`]), or it does not let Lua scripts run a command that Leasehold needs. Also for a
    ///   url with `rediss://` without the feature `tls`.
    ///
    /// The error and its [`source`](std::error::Error::source) say why.
    pub async fn connect(server: impl Into<RedisConfig>) -> Result<Self> {
        Self::connect_with(server.into()).await
    }

    /// Returns the default settings for the server at `url`, which can be changed before connecting.
    pub fn builder(url: impl Into<String>) -> RedisConfig {
        RedisConfig::new(url)
    }

    /// Connects with these settings.
    ///
    /// # Errors
    /// As [`connect`](Self::connect) and [`RedisConfig::validate`].
    pub async fn connect_with(config: RedisConfig) -> Result<Self> {
        config.validate()?;
        let has_quarantine = config.quarantine().is_some();
        // The quarantine after a restart must outlast every earlier lease. It lasts for `max_ttl`, so longer leases are refused.
        let max_ttl = has_quarantine.then_some(config.max_ttl);
        // A request may still reach the server this long after it was sent.
        let max_transit = config.max_transit();
        // The entry for this process in each server's list of processes that may hold leases.
        let process = Arc::new(Process::new(&config));
        let nodes = Nodes::connect(&config, &process).await?;
        let core = Arc::new(Core {
            refusal_log: RefusalLog::new(config.server.addresses()?, config.runtime.clone()),
            nodes,
            process,
            keyspace: config.keyspace()?,
            sent_ids: SentIds::new(config.runtime.clone(), max_transit),
            max_ttl,
            ticket_ttl: config.ticket_ttl,
            response_timeout: config.response_timeout,
            max_transit,
            runtime: config.runtime,
        });
        if has_quarantine {
            // A server that has just restarted is in quarantine, mostly for about a second, and would refuse the first lock.
            let until = core.runtime.now() + SHORT_QUARANTINE;
            for node in core.nodes.reached().await {
                node.roll_call().wait_for_short_quarantine(until).await;
            }
        }
        Ok(Self { queue: Queue::new(core) })
    }

    pub(crate) fn core(&self) -> &Core {
        &self.queue.core
    }
}

impl RedisConfig {
    /// Checks the settings and connects.
    ///
    /// # Errors
    /// As [`validate`](Self::validate) and [`RedisBackend::connect`].
    pub async fn connect(self) -> Result<RedisBackend> {
        RedisBackend::connect_with(self).await
    }
}

/// Adds the operation and the key to an error.
fn about<'a>(operation: &'static str, key: &'a LockKey) -> impl FnOnce(Error) -> Error + use<'a> {
    move |error| error.with_operation(operation).with_key(key)
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for RedisBackend {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        let args = Arc::new(AcquireArgs::new(request, &self.core().keyspace));
        // Without a ticket, the request does not join the queue.
        let no_ticket = None;
        let answered = self.core().acquire(request, &args, no_ticket, Resend::UntilTimeout).await;
        let answered = answered.map_err(about("try_acquire", request.key()))?;
        match answered.acquired {
            AcquireReply::Granted { token, ttl, .. } => {
                // From here on, the release respects the minimum hold. That of a lease that never reached its caller does not.
                self.core().sent_ids.remember_min_hold(request);
                Ok(TryAcquire::Granted(Grant { token, ttl, since: answered.sent }))
            }
            AcquireReply::Held { held, .. } => Ok(TryAcquire::Held(held)),
            AcquireReply::Waiting { .. } => {
                let message = "the server put a request that does not wait into the queue";
                Err(Error::new(ErrorKind::Internal, Effect::Unknown, message))
                    .map_err(about("try_acquire", request.key()))
            }
        }
    }

    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        if request.keys().len() > 1 {
            return poll_acquire(self, request, deadline).await;
        }
        let acquired = self.queue.acquire(request, deadline).await;
        acquired.map_err(about("acquire", request.key()))
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        self.core().extend(key, id, ttl).await.map_err(about("extend", key))
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        // An acquire of this id that had no answer may reach the server after this release. The server must then refuse it.
        let how = self.core().sent_ids.release_kind(id);
        let released = self.core().release(key, id, how, Resend::UntilTimeout).await;
        released.map_err(about("release", key))
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        self.core().inspect(key).await.map_err(about("inspect", key))
    }

    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        // In errors and metrics, a summary counts as `inspect`.
        ops::summary(self.core(), key).await.map_err(about("inspect", key))
    }

    fn capabilities(&self) -> Capabilities {
        // The scripts compare times in whole microseconds.
        let expiry_resolution = Duration::from_micros(1);
        let mut capabilities = Capabilities::new(expiry_resolution).with_all([
            Capability::Queue,
            Capability::Shared,
            Capability::MinHold,
            Capability::Admin,
            Capability::Batch,
            Capability::Downgrade,
        ]);
        // The keys of a Cluster are on different servers.
        if !self.core().nodes.is_cluster() {
            capabilities = capabilities.with(Capability::SeveralKeys);
        }
        match self.core().max_ttl.and_then(|longest| Ttl::new(longest).ok()) {
            Some(longest) => capabilities.with_longest_ttl(longest),
            None => capabilities,
        }
    }

    fn runtime(&self) -> &Runtime {
        &self.core().runtime
    }

    fn batch(&self) -> Option<&dyn BatchBackend> {
        Some(self)
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        Some(self)
    }

    fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
        Some(self)
    }

    /// Removes this process from each server's list of processes that may hold leases.
    async fn sign_off(&self) {
        let nodes = self.core().nodes.all().into_iter();
        let leaving = nodes.map(|node| async move {
            let link = node.first_link().await?;
            node.roll_call().leave(&link).await
        });
        for error in join_all(leaving).await.into_iter().filter_map(Result::err) {
            tracing::debug!(
                %error,
                "could not remove this process from the server's list: after a restart, the server may wait for it"
            );
        }
    }

    fn voter(&self) -> Option<&dyn VotingBackend> {
        Some(self)
    }

    fn handover(&self) -> Option<&dyn leasehold::HandoverBackend> {
        None
    }

    fn inner_backend(&self) -> Option<&dyn LockBackend> {
        None
    }
}

#[async_trait]
impl AdminBackend for RedisBackend {
    async fn revoke(&self, key: &LockKey) -> Result<Revoked> {
        self.core().revoke(key).await.map_err(about("revoke", key))
    }

    /// Lists keys with `SCAN`. A key that is held during the whole listing is there at least once. A key that is taken or released during
    /// the listing may be missing. Keys are ordered within a page only, and can be on several pages. A page can be empty, or have a few
    /// more keys than asked for.
    async fn list(&self, request: &ListRequest) -> Result<KeyPage> {
        let listed = ops::list(self.core(), request).await;
        listed.map_err(|error| error.with_operation("list"))
    }

    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        self.core().process.revocations.add(listener);
        self.queue.listen_for_revocations();
    }
}

#[async_trait]
impl DowngradeBackend for RedisBackend {
    async fn downgrade(&self, key: &LockKey, id: LeaseId) -> Result<Downgrade> {
        // `None` turns an exclusive lease into a shared one.
        self.core().downgrade(key, id, None).await.map_err(about("downgrade", key))
    }

    async fn keep_permits(&self, key: &LockKey, id: LeaseId, permits: u32) -> Result<Downgrade> {
        self.core().downgrade(key, id, Some(permits)).await.map_err(about("downgrade", key))
    }
}

#[async_trait]
impl BatchBackend for RedisBackend {
    async fn extend_many(
        &self,
        leases: &[ExtendRequest],
        deadline: Timestamp,
    ) -> Vec<Result<Extension>> {
        ops::extend_many(self.core(), leases, deadline).await
    }
}

#[async_trait]
impl VotingBackend for RedisBackend {
    async fn raise(&self, key: &LockKey, id: LeaseId, token: FencingToken) -> Result<Raise> {
        let raised = ops::raise(self.core(), key, id, token).await;
        raised.map_err(|error| error.with_operation("raise").with_key(key))
    }
}

impl fmt::Debug for RedisBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Core { nodes, keyspace, .. } = self.core();
        let mut backend = f.debug_struct("RedisBackend");
        match &*nodes.all() {
            [one] => backend.field("server", &one.connector().address().to_string()),
            all => backend.field("servers", &all.len()),
        };
        backend.field("prefix", &keyspace.prefix()).finish_non_exhaustive()
    }
}
