//! Leading again and again. Only the calls of the body are here, since generic code is compiled in
//! each user's crate.

use tokio_util::sync::CancellationToken;

use super::{Election, terms::Terms};
use crate::{Lease, LockBackend, Result, locker::unless};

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
    /// let election = locker.election("scheduler").label("node-1");
    /// let queue = vec![7, 8, 9];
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
    /// candidate leads at once. To let the body finish its batch, use
    /// [`run_until`](Self::run_until).
    ///
    /// # Errors
    /// Those of [`campaign`](Self::campaign) for which another try can't help: a bad argument,
    /// a missing permission, a login that has never worked, a shutdown. All but the shutdown are
    /// also logged as errors. Once the server has accepted this process, a refused login is only a
    /// warning, and the candidate tries again.
    ///
    /// # Cancellation safety
    /// The body is dropped and the leadership resigned in the background.
    pub async fn run<T, F, Fut>(&self, mut body: F) -> Result<T>
    where
        F: FnMut(Lease<B>) -> Fut,
        Fut: Future<Output = T>,
    {
        let mut terms = Terms::new(self.erased());
        loop {
            let lease = terms.begin().await?;
            let output = unless(terms.interruption(&lease), Box::pin(body(lease.retype()))).await;
            if terms.end(output.as_ref().err()).await.is_break() {
                return output;
            }
        }
    }

    /// As [`run`](Self::run), but no term begins once `stop` is cancelled. A follower then returns
    /// `None` at once. A leader keeps its lease until its body returns, so the body must watch
    /// `stop` too. If it loses the lease before that, it returns `None`.
    ///
    /// At SIGTERM, cancel `stop`, await this future for a limited time, and then shut the locker
    /// down. The body runs as a part of this future, so its panic reaches the caller.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// # let stop = tokio_util::sync::CancellationToken::new();
    /// # let send_batch = async |_: &leasehold::Lease| stop.cancel();
    /// let relay = async |lease| {
    ///     while !stop.is_cancelled() {
    ///         send_batch(&lease).await;
    ///     }
    /// };
    /// locker.election("relay").run_until(&stop, relay).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`run`](Self::run).
    ///
    /// # Cancellation safety
    /// The body is dropped and the leadership resigned in the background.
    pub fn run_until<T, F, Fut>(
        &self,
        stop: &CancellationToken,
        mut body: F,
    ) -> impl Future<Output = Result<Option<T>>> + use<B, T, F, Fut>
    where
        F: FnMut(Lease<B>) -> Fut,
        Fut: Future<Output = T>,
    {
        let mut terms = Terms::new(self.erased());
        let stop = stop.clone();
        async move {
            loop {
                let Some(lease) = terms.begin_unless(&stop).await? else { return Ok(None) };
                let output =
                    unless(terms.interruption(&lease), Box::pin(body(lease.retype()))).await;
                if terms.end(output.as_ref().err()).await.is_break() {
                    return output.map(Some);
                }
            }
        }
    }

    /// As [`run`](Self::run), for an async closure with state of its own, which it keeps from term
    /// to term. The future owns all it needs, so it can be spawned.
    ///
    /// Rust can't prove a spawned block `Send` that awaits this future directly ("`AsyncFnMut` is
    /// not general enough"), so there put [`.boxed()`](futures::FutureExt::boxed) before `.await`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let election = locker.election("scheduler");
    /// let mut done = Vec::new();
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
        let mut terms = Terms::new(self.erased());
        async move {
            loop {
                let lease = terms.begin().await?;
                let output =
                    unless(terms.interruption(&lease), Box::pin(body(lease.retype()))).await;
                if terms.end(output.as_ref().err()).await.is_break() {
                    return output;
                }
            }
        }
    }
}
