//! The backend: how it is made, and how a call passes the switches. `operations` and `optional` put
//! the state machine behind the traits.

mod operations;
mod optional;

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use leasehold::{
    IntoLockKey, LeaseId, LockKey, Result, Runtime, Timestamp, VirtualClock,
    backend::RevocationListeners,
    runtime::{SeededEntropy, TokioSpawn},
};

use crate::{
    host::Host,
    keys::Keys,
    paused::{DEFAULT_START, PausedClock},
    state::Retention,
    switches::{Call, Switches},
};

/// A backend that keeps its leases in this process: for programs of one process, and for tests.
///
/// A program makes one with [`new`](Self::new), and a test with [`paused`](Self::paused). Cloning
/// is cheap, and clones are the same backend.
///
/// # Guarantees
/// This backend does all that [`LockBackend`] specifies, except the order of requests for several
/// keys. Expiry is exact: a lease is dead at the very instant of its end. The operation that frees
/// a key grants it to the next waiter before it returns. When a lease expires, the first waiter
/// wakes up by its own timer, and is granted the key. No task is spawned. Tokens grow for as long
/// as the backend lives. A new backend starts with small ones.
///
/// # Not guaranteed
/// [`acquire`] of *several* keys does not wait in their queues. It tries
/// again with jittered backoff, and takes all keys or none. Waiters for one of the keys may
/// overtake it, so guarantee G6 (order) does not hold for it.
///
/// # Cancellation safety
/// A dropped [`acquire`] leaves its queue before the drop returns. If it had
/// just been granted the key, it releases the lease, whatever its minimum hold, and the next waiter
/// gets the key. The id of a dropped acquire can't be used again. Every other operation is done in
/// one poll, unless a [latency](Self::set_latency) or an [outage](Self::set_unreachable) is set.
///
/// [`LockBackend`]: leasehold::LockBackend
/// [`acquire`]: leasehold::LockBackend::acquire
#[derive(Clone)]
pub struct MemoryBackend {
    shared: Arc<Shared>,
    route: Route,
}

/// Which switches the calls of a handle have to pass.
#[derive(Clone)]
enum Route {
    /// Those of one host, and then those of the whole backend.
    Host(Arc<Host>),
    /// Those of the whole backend.
    Server,
    /// None: the handle does the work of a call that has passed them.
    Direct,
}

/// What the clones of a backend share.
struct Shared {
    runtime: Runtime,
    keys: Keys,
    revocation_listeners: RevocationListeners,
    switches: Switches,
}

/// If a switch is in use, returns from the method with what the switches make of this call.
macro_rules! switched {
    ($self:ident.$operation:ident($($argument:expr),*), $keys:expr) => {
        if $self.is_switched() {
            let work = |_| async { $self.behind_switches().$operation($($argument),*).await };
            return $self.switched(stringify!($operation), $keys, None, work).await;
        }
    };
}
use switched;

impl MemoryBackend {
    /// A backend on tokio's time, with the machine's time of day.
    ///
    /// It follows paused time too. But in a test, prefer [`paused`](Self::paused): there the
    /// periods of a job don't depend on when the test runs, and days pass much faster.
    #[must_use]
    pub fn new() -> Self {
        Self::with_runtime(Runtime::tokio())
    }

    /// A backend for unit tests, on tokio's paused time. Its calendar begins at midnight UTC on
    /// 1 January 2026, and its randomness has a fixed seed.
    ///
    /// Leases, jobs and your own `sleep` and `timeout` share this one clock. Let time pass with
    /// `tokio::time::sleep`, because `tokio::time::advance` jumps over renewals, and leases are
    /// lost. To read the calendar, call `locker.runtime().clock().system_time()`.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use leasehold::Locker;
    /// use leasehold_memory::MemoryBackend;
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> leasehold::Result<()> {
    /// let locker = Locker::new(MemoryBackend::paused());
    ///
    /// let guard = locker.lock("report").keep_alive().await?;
    /// tokio::time::sleep(Duration::from_secs(3_600)).await; // takes no real time
    /// guard.finish().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Panics
    /// Unless tokio's time is paused, as under `#[tokio::test(start_paused = true)]`. That takes
    /// tokio's feature `test-util`.
    #[must_use]
    #[track_caller]
    pub fn paused() -> Self {
        Self::paused_at(UNIX_EPOCH + DEFAULT_START)
    }

    /// As [`paused`](Self::paused), with a calendar that begins at `start`.
    ///
    /// # Panics
    /// Unless tokio's time is paused, or if `start` is before 1970.
    #[must_use]
    #[track_caller]
    pub fn paused_at(start: SystemTime) -> Self {
        assert!(start >= UNIX_EPOCH, "invalid start: must be in 1970 or later, value=`{start:?}`");
        let Some(clock) = PausedClock::starting_at(start) else {
            panic!(
                "tokio's time is not paused: write `#[tokio::test(start_paused = true)]`, or use \
                 `MemoryBackend::new()` for real time"
            )
        };

        let entropy = SeededEntropy::new(0);
        Self::with_runtime(Runtime::new(Arc::new(clock), Arc::new(entropy), Arc::new(TokioSpawn)))
    }

    /// For tests: a handle to the same locks with switches of its own, like one more host that is
    /// connected to a server. Its clones are the same host. The switches of the original backend
    /// hold for all hosts.
    ///
    /// ```
    /// use leasehold::Locker;
    /// use leasehold_memory::MemoryBackend;
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> leasehold::Result<()> {
    /// let server = MemoryBackend::paused();
    /// let host = server.new_host();
    /// let old = Locker::new(host.clone()).election("relay").campaign().await?;
    ///
    /// host.set_unreachable(true);
    /// let new = Locker::new(server.new_host()).election("relay").campaign().await?;
    /// assert!(new.is_leader() && !old.is_leader());
    /// # Ok(()) }
    /// ```
    ///
    /// A host that is cut off is not notified of revocations. It keeps its places in queues, so it
    /// can be granted a key that then stays taken for a ttl.
    #[must_use]
    pub fn new_host(&self) -> Self {
        let host = Arc::new(Host::default());
        self.shared.revocation_listeners.add(Arc::<Host>::downgrade(&host));
        Self { shared: Arc::clone(&self.shared), route: Route::Host(host) }
    }

    /// A backend that takes its time and randomness from this runtime. It spawns no tasks, so any
    /// executor will do.
    #[must_use]
    pub fn with_runtime(runtime: Runtime) -> Self {
        Self::with_retention(runtime, Retention::default())
    }

    /// A backend with this [`Retention`], which says how long the ids of released leases and
    /// given-up requests are remembered.
    #[must_use]
    pub fn with_retention(runtime: Runtime, retention: Retention) -> Self {
        Self::with_keys(runtime, Keys::new(retention))
    }

    fn with_keys(runtime: Runtime, keys: Keys) -> Self {
        let shared = Shared {
            runtime,
            keys,
            revocation_listeners: RevocationListeners::default(),
            switches: Switches::default(),
        };
        Self { shared: Arc::new(shared), route: Route::Server }
    }

    /// A backend and its clock, which moves only when you advance it. Two runs with the same seed
    /// behave the same.
    ///
    /// This clock does not move tokio's timers, and its calendar begins in 1970. If the code under
    /// test calls tokio's `sleep` or `timeout`, use [`paused`](Self::paused).
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use leasehold::Locker;
    /// use leasehold_memory::MemoryBackend;
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// let (backend, clock) = MemoryBackend::manual(7);
    /// let locker = Locker::new(backend);
    ///
    /// let guard = locker.lock("report").keep_alive().await?;
    /// clock.advance(Duration::from_secs(600)).await; // stops at each renewal
    /// guard.finish().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn manual(seed: u64) -> (Self, VirtualClock) {
        let (runtime, clock) = Runtime::manual(seed);
        (Self::with_runtime(runtime), clock)
    }

    /// Another backend with a copy of this one's state: the same leases, tokens and given-up ids,
    /// but no waiters or switches. Later operations on one backend do not affect the other.
    ///
    /// For tests of a failover to a replica that lacks the last writes.
    #[must_use]
    #[doc(alias = "copy")]
    pub fn fork(&self) -> Self {
        let Shared { runtime, keys, .. } = &*self.shared;
        Self::with_keys(runtime.clone(), keys.copy())
    }

    /// The former name of [`fork`](Self::fork): unlike a clone, a copy shares nothing.
    #[must_use]
    #[doc(hidden)]
    #[deprecated(note = "renamed to `fork`")]
    pub fn copy(&self) -> Self {
        self.fork()
    }

    /// How many keys the backend keeps in memory: those that are held, waited for, or were used not
    /// long ago. For tests and gauges.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.shared.keys.len()
    }

    /// For tests: ends the leases of this key now, as if they had run out, and returns how many
    /// there were. Unlike a revocation it notifies nobody: a holder learns of its loss at its next
    /// renewal or release.
    ///
    /// # Errors
    /// [`Invalid`](leasehold::ErrorKind::Invalid) if `key` is no valid key.
    pub fn expire(&self, key: impl IntoLockKey) -> Result<usize> {
        Ok(self.end_leases(&key.into_lock_key()?).len())
    }

    fn end_leases(&self, key: &LockKey) -> Vec<LeaseId> {
        let Shared { runtime, keys, .. } = &*self.shared;
        let ended = keys.with_existing(runtime.clock(), key, |entry, now| {
            let (ended, wake_ups) = entry.state.revoke(now);
            (ended, entry.waiters.wakers(&entry.state, &wake_ups))
        });
        ended.unwrap_or_default()
    }

    pub(crate) fn switches(&self) -> &Switches {
        match &self.route {
            Route::Host(host) => &host.switches,
            Route::Server | Route::Direct => &self.shared.switches,
        }
    }

    fn is_switched(&self) -> bool {
        match self.route {
            Route::Host(_) => true,
            Route::Server => self.shared.switches.are_used(),
            Route::Direct => false,
        }
    }

    /// The handle that goes on with a call which has passed the switches of this one.
    fn behind_switches(&self) -> Self {
        let route = match self.route {
            Route::Host(_) => Route::Server,
            Route::Server | Route::Direct => Route::Direct,
        };
        Self { shared: Arc::clone(&self.shared), route }
    }

    /// Passes a call through the switches. The future is boxed, so that the future of a call
    /// without switches stays small.
    #[cold]
    fn switched<'a, 'k, T: Send + 'a, F: Future<Output = Result<T>> + Send + 'a>(
        &'a self,
        operation: &'static str,
        keys: impl IntoIterator<Item = &'k LockKey>,
        deadline: Option<Timestamp>,
        work: impl FnOnce(bool) -> F + Send + 'a,
    ) -> Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>> {
        let call = Call { operation, keys: keys.into_iter().cloned().collect() };
        Box::pin(self.switches().pass(&self.shared.runtime, call, deadline, work))
    }
}

impl Default for MemoryBackend {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for MemoryBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryBackend")
            .field("runtime", &self.shared.runtime)
            .field("keys", &self.keys())
            .finish_non_exhaustive()
    }
}
