//! Fault injection for tests: errors, outages and latency. Also records calls.

use std::{
    collections::VecDeque,
    fmt,
    sync::{
        MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use leasehold::{
    __internal::Mutex, Effect, Error, ErrorKind, LockKey, Result, Runtime, Timestamp, timeout_at,
};
use tokio::sync::Notify;

use crate::{MemoryBackend, backend::respond};

/// How long a call waits for an unreachable backend. The network backends wait as long.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);

/// A call recorded by a [`MemoryBackend`].
///
/// It displays as the operation followed by its keys, such as `acquire report`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Call {
    /// The name of the backend's method, such as `try_acquire`, `acquire`, `extend` or `release`.
    pub operation: &'static str,
    /// The keys that the call operated on.
    pub keys: Vec<LockKey>,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.operation)?;
        self.keys.iter().try_for_each(|key| write!(f, " {key}"))
    }
}

#[derive(Debug, Default)]
pub(crate) struct FaultInjector {
    /// Whether the settings were ever accessed. Until then, a call reads only this flag.
    enabled: AtomicBool,
    settings: Mutex<Settings>,
    /// Wakes the calls that wait until the backend can be reached.
    reachability_changed: Notify,
}

#[derive(Debug, Default)]
struct Settings {
    failures: VecDeque<Error>,
    down: bool,
    unreachable: bool,
    latency: Duration,
    calls: Option<Vec<Call>>,
}

impl FaultInjector {
    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Acquire)
    }

    pub(crate) fn has_outage(&self) -> bool {
        let settings = self.settings.lock();
        settings.down || settings.unreachable
    }

    /// Locks the settings, and enables fault injection for all later calls.
    fn settings(&self) -> MutexGuard<'_, Settings> {
        self.enabled.store(true, Ordering::Release);
        self.settings.lock()
    }

    /// The error of a call, if the backend is down, or stays unreachable for as long as the call
    /// waits. Only a wait for a key has a `deadline`.
    pub(crate) async fn outage(
        &self,
        runtime: &Runtime,
        mut deadline: Option<Timestamp>,
        effect: Effect,
    ) -> Option<Error> {
        let error = |message| Some(Error::new(ErrorKind::Unavailable, effect, message));
        loop {
            // Register before reading the settings, so that the end of an outage is not missed.
            let reachability_changed = self.reachability_changed.notified();
            match *self.settings() {
                Settings { down: true, .. } => return error("the backend is set down"),
                Settings { unreachable: false, .. } => return None,
                _ => {}
            }

            let end = *deadline.get_or_insert_with(|| runtime.now() + SILENCE_TIMEOUT);
            if timeout_at(runtime.clock(), end, reachability_changed).await.is_none() {
                return error("the backend is set unreachable");
            }
        }
    }

    /// Runs `work` for this call, subject to the injected faults. Its argument is whether the call
    /// will fail anyway, in which case it should not wait for a key.
    pub(crate) async fn pass<T: Send, F: Future<Output = Result<T>> + Send>(
        &self,
        runtime: &Runtime,
        call: Call,
        deadline: Option<Timestamp>,
        work: impl FnOnce(bool) -> F + Send,
    ) -> Result<T> {
        let (latency, failure) = {
            let mut settings = self.settings();
            if let Some(calls) = &mut settings.calls {
                calls.push(call.clone());
            }
            (settings.latency, settings.failures.pop_front())
        };

        if !latency.is_zero() {
            runtime.sleep(latency).await;
        }

        let failure = match failure {
            None => self.outage(runtime, deadline, Effect::None).await,
            failure => failure,
        };
        let error = match failure {
            // Any other call yields in its `work`.
            Some(error) if error.effect() == Effect::None => respond(error).await,
            Some(error) => {
                let _lost_response = work(true).await;
                error
            }
            None => {
                let response = work(false).await;
                let outage = self.outage(runtime, deadline, Effect::Unknown).await;
                let Some(error) = outage else { return response };
                error
            }
        };

        let error = error.with_operation(call.operation);
        Err(match call.keys.first() {
            Some(key) => error.with_key(key),
            None => error,
        })
    }
}

/// Fault injection and call recording, for tests.
///
/// Everything is off by default. These settings apply to all clones and hosts, unless you set them
/// on a single [host](Self::new_host).
///
/// ```
/// use leasehold::Locker;
/// use leasehold_memory::MemoryBackend;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> leasehold::Result<()> {
/// let backend = MemoryBackend::paused();
/// let locker = Locker::new(backend.clone());
///
/// backend.set_unreachable(true);
/// assert!(locker.lock("report").await.is_err()); // after a wait of 10 s
/// backend.set_unreachable(false);
///
/// backend.record_calls();
/// locker.lock("report").await?.finish().await?;
/// let calls: Vec<_> = backend.calls().iter().map(ToString::to_string).collect();
/// assert_eq!(calls, ["acquire report", "release report"]);
/// # Ok(()) }
/// ```
impl MemoryBackend {
    /// Makes the next backend call fail with `error`.
    ///
    /// Background renewals and releases count as calls too. Call this repeatedly to queue several
    /// failures.
    ///
    /// If the error's effect is [`Unknown`](Effect::Unknown), the call is executed first, which
    /// simulates a lost response. Otherwise the call has no effect.
    pub fn fail_next(&self, error: Error) {
        self.faults().settings().failures.push_back(error);
    }

    /// Simulates a server outage, during which no call gets a response.
    ///
    /// A request that waits for a key fails with [`Unavailable`](ErrorKind::Unavailable) at its
    /// deadline. Other calls fail the same way after the locker's `op_timeout` or 4 s, whichever is
    /// shorter. Calls that are still pending run when the outage ends. Leases are kept and expire
    /// as usual.
    pub fn set_unreachable(&self, unreachable: bool) {
        self.faults().settings().unreachable = unreachable;
        self.faults().reachability_changed.notify_waiters();
    }

    /// Makes every call fail immediately with [`Unavailable`](ErrorKind::Unavailable).
    ///
    /// Leases are kept and expire as usual. A request that is already waiting for a key fails if
    /// the backend is down when its wait ends.
    ///
    /// A real outage does not fail waiting requests immediately, so use
    /// [`set_unreachable`](Self::set_unreachable) for a realistic test.
    pub fn set_down(&self, down: bool) {
        self.faults().settings().down = down;
    }

    /// Delays every call by `latency` on the backend's clock before it takes effect.
    ///
    /// By default, a call takes effect in its first poll, and yields once before it returns.
    pub fn set_latency(&self, latency: Duration) {
        self.faults().settings().latency = latency;
    }

    /// Starts recording [`calls`](Self::calls), and discards any recorded so far.
    pub fn record_calls(&self) {
        self.faults().settings().calls = Some(Vec::new());
    }

    /// Returns all calls since [`record_calls`](Self::record_calls) in order, including failed
    /// ones.
    ///
    /// A dropped guard is released by a background task. With paused time, any sleep lets that task
    /// run. On a multi-threaded runtime, yielding is not enough: await
    /// [`Locker::shutdown`](leasehold::Locker::shutdown) before you check for the release.
    ///
    /// # Panics
    /// Panics if `record_calls` was never called.
    #[must_use]
    #[track_caller]
    pub fn calls(&self) -> Vec<Call> {
        let calls = self.faults().settings().calls.clone();
        let Some(calls) = calls else { panic!("no calls are recorded: call `record_calls` first") };
        calls
    }
}
