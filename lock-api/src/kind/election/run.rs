//! Leading again and again.

use std::{pin::pin, time::Duration};

use futures::future::{Either, select};

use super::{Election, leadership::Term};
use crate::{
    Backoff, BackoffDelays, Effect, Error, ErrorKind, Lease, LockBackend, Result, Runtime,
    Timestamp,
};

/// The pause after a failed campaign: the first one, and the longest.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// After this long without a failure, the same failure counts as a new one.
const CALM: Duration = Duration::from_secs(60);

impl<B: LockBackend + ?Sized> Election<B> {
    /// Campaigns, runs `body` while this candidate leads, resigns, and returns what the body
    /// returned. If the leadership is lost, the body is dropped at its next await, and the
    /// candidate campaigns again. It also campaigns again, after a pause, if the backend fails in a
    /// way that passes. The token of the body's lease is the term.
    ///
    /// The body borrows what it uses, as here. One that owns or changes what it captures needs
    /// [`lead`](Self::lead). While it runs, [`is_owner`](Self::is_owner) is true for this election
    /// and its clones.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let (election, queue) = (locker.election("scheduler").label("node-1"), vec![7, 8, 9]);
    /// let leading = tokio::spawn(async move {
    ///     // Begins again, under a greater term, whenever this candidate leads again.
    ///     election.run(async |lease| run_jobs(&queue, lease.token().get()).await).await
    /// });
    /// assert_eq!(leading.await??, 3);
    /// # async fn run_jobs(queue: &[u32], _term: u64) -> usize { queue.len() }
    /// # Ok(()) }
    /// ```
    ///
    /// # Shutdown
    /// A [`shutdown`](crate::Locker::shutdown) drops the body at its next await, so that the next
    /// candidate leads at once. To let the body finish its batch, ask it to stop, and await it
    /// before the shutdown. Do that only on the leader: on a follower, `run` campaigns until the
    /// shutdown.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// # use tokio_util::sync::CancellationToken;
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let (election, stop) = (locker.election("relay"), CancellationToken::new());
    /// let stopping = stop.clone();
    /// let task = tokio::spawn(election.lead(async move |_lease| {
    ///     while !stopping.is_cancelled() {
    ///         send_batch().await;
    ///     }
    /// }));
    ///
    /// // At SIGTERM. A candidate that begins to lead after this line begins no batch.
    /// stop.cancel();
    /// if election.is_owner() {
    ///     // With a limit, since a leader that loses its lease campaigns again.
    ///     let _ = tokio::time::timeout(Duration::from_secs(20), task).await;
    /// }
    /// assert!(locker.shutdown(Duration::from_secs(5)).await.is_clean());
    /// # async fn send_batch() { tokio::task::yield_now().await }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Those of [`campaign`](Self::campaign) for which another try can't help: a bad argument,
    /// missing permissions, a shutdown.
    ///
    /// # Cancellation safety
    /// The body is dropped and the leadership resigned in the background.
    pub async fn run<T, F, Fut>(&self, mut body: F) -> Result<T>
    where
        F: FnMut(Lease<B>) -> Fut,
        Fut: Future<Output = T>,
    {
        let mut terms = Terms::new(self.locker.runtime())?;
        loop {
            let leading = self.lead_once(|lease| {
                terms.begin();
                body(lease)
            });
            let led = leading.await;
            if let Some(ended) = terms.after(led).await {
                return ended;
            }
        }
    }

    /// As [`run`](Self::run), for an async closure with state of its own, which it keeps from term
    /// to term. The future owns all it needs, so it can be spawned.
    ///
    /// Rust can't prove a spawned block `Send` that awaits this future directly ("`AsyncFnMut` is
    /// not general enough"), so there put [`.boxed()`](futures::FutureExt::boxed) before `.await`.
    ///
    /// [`run`](Self::run) shows how the body can finish its batch at a shutdown.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let (election, mut done) = (locker.election("scheduler"), Vec::new());
    /// let leading = tokio::spawn(election.lead(async move |lease| {
    ///     while done.len() < 3 {
    ///         done.push(run_job(lease.token().get()).await);
    ///     }
    ///     done.len()
    /// }));
    /// assert_eq!(leading.await??, 3);
    /// # async fn run_job(_term: u64) {}
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`run`](Self::run).
    ///
    /// # Cancellation safety
    /// The body is dropped and the leadership resigned in the background.
    pub fn lead<T, F>(&self, mut body: F) -> impl Future<Output = Result<T>> + use<B, T, F>
    where
        F: AsyncFnMut(Lease<B>) -> T,
    {
        let election = self.clone();
        async move {
            let mut terms = Terms::new(election.locker.runtime())?;
            loop {
                let leading = election.lead_once(|lease| {
                    terms.begin();
                    body(lease)
                });
                let led = leading.await;
                if let Some(ended) = terms.after(led).await {
                    return ended;
                }
            }
        }
    }

    /// Campaigns, runs `body` while this candidate leads, and resigns.
    async fn lead_once<T, Fut>(&self, body: impl FnOnce(Lease<B>) -> Fut) -> Result<T>
    where
        Fut: Future<Output = T>,
    {
        let request = self.candidacy().wait_forever();
        let closing = request.closing();
        let leading = request.with(|lease| async move {
            *self.owner.running.lock() = Some(lease.erased());
            let _logged = Term::begin(&lease.erased());
            match select(pin!(closing), pin!(body(lease))).await {
                Either::Left(_) => Err(Error::new(
                    ErrorKind::Closed,
                    Effect::Unknown,
                    "the body was stopped: the locker was shut down",
                )),
                Either::Right((output, _)) => Ok(output),
            }
        });
        leading.await?
    }
}

/// Decides, after each term, whether and when to campaign again.
struct Terms<'a> {
    runtime: &'a Runtime,
    pauses: Backoff,
    delays: BackoffDelays<'a>,
    failing: Option<Failing>,
}

/// The failure of the last campaign. It is logged as a warning once, however often it repeats.
struct Failing {
    kind: ErrorKind,
    code: Option<String>,
    last: Timestamp,
}

impl<'a> Terms<'a> {
    fn new(runtime: &'a Runtime) -> Result<Self> {
        let pauses = Backoff::new(PAUSES.0, PAUSES.1)?;
        Ok(Self { runtime, pauses, delays: pauses.delays(runtime.entropy()), failing: None })
    }

    /// Notes that this candidate leads.
    fn begin(&mut self) {
        self.failing = None;
    }

    /// Returns the result of the term if it is final; `None` if another campaign may begin.
    async fn after<T>(&mut self, led: Result<T>) -> Option<Result<T>> {
        match led {
            Err(error) if error.is_lease_lost() => {
                tracing::debug!(%error, "campaigning again");
                self.delays = self.pauses.delays(self.runtime.entropy());
            }
            // A server that lost its data grants greater tokens again as soon as its clock has
            // caught up.
            Err(error) if error.is_retryable() || error.kind() == ErrorKind::FenceRegressed => {
                if self.is_new_failure(&error) {
                    tracing::warn!(%error, "campaign failed, trying again");
                } else {
                    tracing::debug!(%error, "campaign failed again");
                }
                self.runtime.sleep(self.delays.next().unwrap_or(PAUSES.1)).await;
            }
            ended => return Some(ended),
        }
        None
    }

    /// Notes the failure. Returns whether it differs from the last one, or comes more than `CALM`
    /// later.
    fn is_new_failure(&mut self, error: &Error) -> bool {
        let (kind, code, last) =
            (error.kind(), error.code().map(str::to_owned), self.runtime.now());
        let failing = Failing { kind, code, last };
        let before = self.failing.replace(failing);
        before.is_none_or(|before| {
            (before.kind, before.code.as_deref()) != (kind, error.code())
                || last.since(before.last) > CALM
        })
    }
}
