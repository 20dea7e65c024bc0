//! [`RedisBackend`]: how it connects, and where its operations run. The modules `health` and `preflight` add methods.

mod operations;

use std::{fmt, sync::Arc};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{Result, Timestamp};
use tokio::task::unconstrained;

pub(crate) use self::operations::about;
use crate::{config::RedisConfig, ops::Core, queue::Queue, startup::Startup};

/// Locks on Redis or Valkey: on one primary, or spread over the primaries of a Cluster.
///
/// ```no_run
/// # async fn example() -> leasehold::Result<()> {
/// use leasehold::Locker;
/// use leasehold_redis::RedisBackend;
///
/// let locker = Locker::new(RedisBackend::connect("redis://127.0.0.1:6379").await?);
///
/// // Renews the lease while the work runs, and stops the work if the lease is lost.
/// let lock = locker.lock("order:7").keep_alive();
/// lock.with(async |lease| println!("order 7 is ours, with token {}", lease.token())).await?;
/// # Ok(()) }
/// ```
///
/// Every operation is one script, and as a rule one round trip. The scripts use the server's clock.
/// The script that releases a key grants it to the next waiter. Cloning is cheap; clones share
/// their connections. Dropping the last one tells the servers that this process is gone.
///
/// Connections, renewals and releases are on
/// [a thread of Leasehold's own](leasehold::Runtime::background). So work that blocks keeps its
/// lease, and any executor can await the operations.
///
/// # Not guaranteed
/// A request for *several* keys can be overtaken by requests for one of them (guarantee G6 does not
/// hold): [`acquire`](leasehold::LockBackend::acquire) tries again and again to take all keys at
/// once, with jittered backoff, and joins no queue.
/// [`Locker::lock_all`](leasehold::Locker::lock_all) does more: if one of the keys stays busy, it
/// waits in the queue of that key.
///
/// # Cancellation safety
/// As [`LockBackend`](leasehold::LockBackend) requires: a dropped call may still take effect, and
/// [`release`](leasehold::LockBackend::release) of its id undoes that. If the release reaches the
/// server first, the server refuses the late call. A dropped
/// [`acquire`](leasehold::LockBackend::acquire) leaves the queue in the background.
#[derive(Clone)]
pub struct RedisBackend {
    pub(crate) startup: Arc<Startup>,
}

impl RedisBackend {
    /// Connects to the server at a url with the default settings, or with those of a
    /// [`RedisConfig`]. [`RedisConfig::new`] lists the forms of a url. If the server is a node of a
    /// Cluster, this connects to all primaries.
    ///
    /// A server that is new, has restarted or was flushed grants no locks during its quarantine. If
    /// that is going to end within 5 s, this waits for it, so that a first try succeeds.
    ///
    /// # Errors
    /// - [`Invalid`](leasehold::ErrorKind::Invalid): the url can't be parsed, or a setting is out
    ///   of bounds.
    /// - [`Unavailable`](leasehold::ErrorKind::Unavailable): the server can't be reached.
    /// - [`Denied`](leasehold::ErrorKind::Denied): the server refuses the credentials.
    /// - [`Unsupported`](leasehold::ErrorKind::Unsupported): the server is older than Redis 6.2 or
    ///   Valkey 7.2, its settings are not safe for locks (see [`RedisConfig::unsafe_settings`]), or
    ///   it does not let Lua scripts run a command that Leasehold needs. Also for a url with
    ///   `rediss://` without the feature `tls`.
    ///
    /// The error and its [`source`](std::error::Error::source) say why.
    #[doc(alias = "connect_with")]
    pub async fn connect(server: impl Into<RedisConfig>) -> Result<Self> {
        Self::connect_with(server.into()).await
    }

    /// Returns the default settings for the server at `url`, as [`RedisConfig::new`] does. Nothing
    /// is connected before [`RedisConfig::connect`].
    pub fn builder(url: impl Into<String>) -> RedisConfig {
        RedisConfig::new(url)
    }

    /// Connects with these settings.
    ///
    /// # Errors
    /// As [`connect`](Self::connect) and [`RedisConfig::validate`].
    #[cfg_attr(not(semver), doc(hidden))]
    pub async fn connect_with(config: RedisConfig) -> Result<Self> {
        Self::connecting(config).await
    }

    /// Boxes the work of connecting, so that it is compiled here and not in each crate that awaits
    /// it.
    fn connecting(config: RedisConfig) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let startup = Startup::new(config)?;
            startup.config.runtime.ready()?;

            let connecting = Arc::clone(&startup);
            startup.config.runtime.run(async move { connecting.connect().await }).await?;
            Ok(Self { startup })
        })
    }

    #[cfg(test)]
    pub(crate) fn core(&self) -> &Core {
        &self.startup.connected().unwrap().core
    }

    /// Runs an operation where the runtime has its tasks, once the backend is connected. All but
    /// acquires and releases go through here: they take mutexes, which a blocked caller would keep.
    pub(crate) async fn run<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        operation: impl FnOnce(Arc<Core>) -> F + Send,
    ) -> Result<T> {
        let core = Arc::clone(&self.connected(None).await?.core);
        self.startup.config.runtime.run(operation(core)).await
    }

    /// The waiters of this backend, and the [`Core`] with everything else. See [`Startup::wait`].
    pub(crate) async fn connected(&self, until: Option<Timestamp>) -> Result<&Arc<Queue>> {
        self.startup.config.runtime.ready()?;
        match self.startup.connected() {
            Some(queue) => Ok(queue),
            // Under a `block_on` within a task, tokio's budget is never refilled.
            None => unconstrained(self.startup.wait(until)).boxed().await,
        }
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

    /// Checks the settings, and connects in the background: a program can start while its server is
    /// away, and keep its locker in a `static`.
    ///
    /// Each attempt makes every check that [`connect`](Self::connect) makes. Until one succeeds,
    /// operations behave as in an outage: a request waits for as long as it may, and then fails
    /// with the error of the last attempt. If that was a refusal, such as of a wrong password or an
    /// unsafe server, it fails at once. The attempts go on either way, and each new cause is
    /// logged. [`RedisBackend::health`] says whether the backend is ready.
    ///
    /// ```no_run
    /// use std::sync::LazyLock;
    /// use leasehold::Locker;
    /// use leasehold_redis::RedisConfig;
    ///
    /// static LOCKER: LazyLock<Locker> = LazyLock::new(|| {
    ///     Locker::new(RedisConfig::new("redis://locks").connect_lazy().expect("valid settings"))
    /// });
    /// ```
    ///
    /// # Errors
    /// As [`validate`](Self::validate).
    pub fn connect_lazy(self) -> Result<RedisBackend> {
        let startup = Startup::new(self)?;
        startup.keep_trying();
        Ok(RedisBackend { startup })
    }
}

impl fmt::Debug for RedisBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut backend = f.debug_struct("RedisBackend");
        let Some(queue) = self.startup.connected() else {
            return backend.field("connected", &false).finish_non_exhaustive();
        };

        let Core { nodes, keyspace, .. } = &*queue.core;
        match &*nodes.all() {
            [one] => backend.field("server", &one.connector().address().to_string()),
            all => backend.field("servers", &all.len()),
        };
        backend.field("prefix", &keyspace.prefix()).finish_non_exhaustive()
    }
}
