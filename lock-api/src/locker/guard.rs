//! The owner of a held lease.

use std::{fmt, ops::Deref, sync::Arc};

use futures::future::BoxFuture;

use super::{Lease, core::Core};
use crate::{
    Downgrade, Error, LockBackend, Loss, Release, Result, Timestamp,
    lease::{End, reaper::release_all, record::Record},
    observe,
};

/// Holds a lease; dropping it releases the lease in the background, without blocking.
///
/// A guard does not stop your work when its lease is lost: [`with`](crate::LockRequest::with) does.
/// It derefs to the [`Lease`], which has the token, the validity, and the futures that report a
/// loss.
///
/// | To end the lease | |
/// |---|---|
/// | [`finish`](Self::finish) | when the work is done: fails if the lease ended before the work did |
/// | [`release`](Self::release) | waits until the key is released, but does not fail if the lease was lost |
/// | [`detach`](Self::detach) | keeps the key locked, for another process to resume |
/// | drop the guard | does not wait. With a [background](crate::Runtime::background) runtime, as on Redis, the end of `main` waits a moment for the release |
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
/// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
/// let guard = locker.lock("report:daily").keep_alive().await?;
/// // … the work …
/// guard.finish().await?;
/// # Ok(()) }
/// ```
#[must_use = "a dropped guard releases its lease"]
pub struct Guard<B: ?Sized = dyn LockBackend> {
    lease: Lease<B>,
    /// Whether dropping this guard must release the lease.
    needs_release: bool,
    /// If a release may have been sent already: the `valid_until` that the lease had then.
    release_tried: Option<Timestamp>,
}

impl<B: ?Sized> Guard<B> {
    pub(super) fn new(core: Arc<Core>, record: Arc<Record>) -> Self {
        Self { lease: Lease::new(core, record), needs_release: true, release_tried: None }
    }

    /// The same guard with another label for its backend.
    pub(crate) fn retype<C: ?Sized>(mut self) -> Guard<C> {
        let needs_release = std::mem::take(&mut self.needs_release);
        let lease = self.lease.clone().retype();
        Guard { lease, needs_release, release_tried: self.release_tried }
    }

    /// Ends the work under the lease, and releases it. This fails only if the lease was over
    /// before: then somebody else may have worked at the same time.
    ///
    /// A failed release is no error here, because it says nothing about the work. It is logged and
    /// tried again in the background, and the lease ends with its ttl at the latest.
    ///
    /// # Errors
    /// [`LeaseLost`](crate::ErrorKind::LeaseLost) if the lease was over before this call: always
    /// after [`Revoked`](crate::Loss::Revoked) or [`Refused`](crate::Loss::Refused), and after
    /// another [`loss`](Lease::loss) unless the backend says that it still had the lease.
    ///
    /// # Cancellation safety
    /// As [`release`](Self::release).
    pub async fn finish(self) -> Result<()> {
        self.retype().finish_boxed().await
    }

    /// Releases the lease and waits for the answer. **A lost lease is no error here**, so
    /// `release().await?` hides that somebody else may have had the key. To end work, use
    /// [`finish`](Self::finish).
    ///
    /// The answer is [`Release::NotHeld`] if the lease had ended before. Keep-alive stops before
    /// the release is sent.
    ///
    /// # Errors
    /// The backend failed. If the effect is unknown, the lease may still be held. If the error
    /// [`is_retryable`](Error::is_retryable), or the server has refused a login that it accepted
    /// before, the release is tried again in the background.
    ///
    /// # Cancellation safety
    /// The release goes on in the background.
    pub async fn release(self) -> Result<Release> {
        self.retype().release_boxed().await
    }

    /// The view to hand to the code that works under the lease.
    #[must_use]
    pub const fn lease(&self) -> &Lease<B> {
        &self.lease
    }

    /// Turns a write lock into a [`read`](crate::Locker::read) lock. The lease keeps its token, its
    /// validity and its keep-alive. Nobody can write in between, so this holder still reads what it
    /// wrote.
    ///
    /// Waiting readers get the key at once, up to the first waiting writer. The answer is
    /// [`Downgrade::Lost`] if the lease is over; after [`valid_until`](Lease::valid_until) the
    /// backend is not asked. A read lock stays as it is. To write again, release the lease and
    /// acquire the key once more: two readers that both wait to become the writer would wait for
    /// ever.
    ///
    /// # Errors
    /// [`Unsupported`](crate::ErrorKind::Unsupported) if the backend can't;
    /// [`Invalid`](crate::ErrorKind::Invalid) for permits of a semaphore; or the backend failed. If
    /// the effect is unknown, the lease may be a read lock already: only read, and call this again.
    ///
    /// # Cancellation safety
    /// The lease may be a read lock already. Releasing it still ends it.
    pub async fn downgrade(&mut self) -> Result<Downgrade> {
        self.erased().downgrade_boxed().await
    }

    /// Keeps only `permits` of the [`semaphore`](crate::Locker::semaphore) permits that this lease
    /// has, and gives the others back. Waiters for whom there is room now get the key at once. The
    /// answer is [`Downgrade::Lost`] if the lease is over.
    ///
    /// A lease can't take more permits: two holders that both wait for the rest would wait for
    /// ever.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let gpus = locker.semaphore("gpu", 4);
    /// let mut training = gpus.permits(4).keep_alive().await?;
    /// // … and to write the result one is enough.
    /// training.keep_permits(1).await?.or_lost()?;
    /// assert_eq!(gpus.available().await?, 3);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Invalid`](crate::ErrorKind::Invalid) for 0 permits, or more than the lease has;
    /// [`Unsupported`](crate::ErrorKind::Unsupported) if the backend can't; or the backend failed.
    /// If the effect is unknown, the lease may have only `permits` left: call this again.
    ///
    /// # Cancellation safety
    /// The lease may have only `permits` left.
    pub async fn keep_permits(&mut self, permits: u32) -> Result<Downgrade> {
        self.erased().keep_permits_boxed(permits).await
    }

    /// Ends the lease in this process: no renewal and no notification from here on. Returns the
    /// `valid_until` that the lease had.
    fn stop(&self) -> Timestamp {
        let Lease { core, record, .. } = &self.lease;
        core.keeper.forget(record.id());
        let valid_until = record.valid_until();
        record.end(End::Released, core.runtime().now());
        valid_until
    }
}

impl Guard {
    fn finish_boxed(self) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let core = Arc::clone(&self.lease.core);
            let record = Arc::clone(&self.lease.record);
            let valid_until = self.valid_until();
            let was_valid = self.is_valid();
            // The backend may answer `Released` for a lease that was over: to a repeated release,
            // or if only a part of a quorum answers.
            let was_over = !was_valid && record.is_certainly_over();
            let ran_out_meanwhile = || core.runtime().now() >= valid_until;

            let was_held = match self.send_release().await {
                Ok(Release::Released) => !was_over,
                _ if record.has_missed_key() => false,
                Ok(Release::NotHeld) => was_valid && ran_out_meanwhile(),
                Err(_) => was_valid,
            };

            let outcome = if was_held { Release::Released } else { Release::NotHeld };
            outcome.or_lost().map_err(|mut error| {
                // The keeper may not have noticed the end yet.
                let ran_out = !was_valid && record.loss().is_none_or(|loss| loss == Loss::Expired);
                if let Some(ttl) = record.fixed_ttl().filter(|_| ran_out) {
                    let message =
                        format!("{}: {}", error.message(), Loss::Expired.explain(Some(ttl)));
                    error = Error::new(error.kind(), error.effect(), message);
                }
                error.with_operation("finish").with_key(&record.keys()[0])
            })
        })
    }

    pub(super) fn release_boxed(self) -> BoxFuture<'static, Result<Release>> {
        Box::pin(self.send_release())
    }

    async fn send_release(self) -> Result<Release> {
        let core = Arc::clone(&self.lease.core);
        core.start();

        let pending = core.reaper.count_as_pending();
        // Declared after `pending`, and so dropped first: the reaper gets an unfinished release
        // before `pending` stops counting it.
        let mut guard = self;
        let valid_until = guard.stop();
        guard.release_tried = Some(valid_until);

        let record = &guard.lease.record;
        let timeout = core.config().op_timeout();
        let extra_time = timeout;
        let keys = record.keys();
        let id = record.id();
        let missed = || guard.miss_key();
        let released =
            release_all(core.backend(), core.runtime(), keys, id, timeout, extra_time, missed)
                .await;
        guard.needs_release = released.as_ref().is_err_and(Error::is_transient);

        let key = guard.key();
        if released.is_err() && !guard.needs_release {
            pending.note_unconfirmed();
            observe::unconfirmed(key);
        }
        if matches!(released, Ok(Release::NotHeld))
            && !record.has_missed_key()
            && core.runtime().now() < valid_until
        {
            observe::over_before_released(key);
        }

        let released =
            released.map_err(|error| error.with_operation("release").with_key_if_missing(key));
        observe::report_error("release", Some(key), released)
    }

    /// Takes note that the release has found one of several keys gone. That is a loss unless the
    /// lease may have run out by now.
    fn miss_key(&self) {
        let Lease { core, record, .. } = &self.lease;
        let is_early = self.release_tried.is_some_and(|end| core.runtime().now() < end);
        if is_early && record.miss_key() {
            observe::over_before_released(self.key());
        }
    }

    /// Ends the lease in this process, and leaves it to another. If the lease was lost first, this
    /// returns `false` and releases it.
    pub(super) fn disown(mut self) -> bool {
        let Lease { core, record, .. } = &self.lease;
        // One step decides between this and a shutdown, which releases the leases that it ends.
        let was_held = record.end(End::Released, core.runtime().now());
        if was_held {
            core.keeper.forget(record.id());
            self.needs_release = false;
        }
        was_held
    }
}

impl<B: ?Sized> Drop for Guard<B> {
    fn drop(&mut self) {
        if self.needs_release {
            let _pending = self.lease.core.reaper.count_as_pending();
            let valid_until = self.release_tried.unwrap_or_else(|| self.stop());
            self.lease.core.release_later(
                &self.lease.record,
                valid_until,
                self.release_tried.is_some(),
            );
        }
    }
}

impl<B: ?Sized> Deref for Guard<B> {
    type Target = Lease<B>;

    fn deref(&self) -> &Lease<B> {
        &self.lease
    }
}

impl<B: ?Sized> fmt::Debug for Guard<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Guard").field(&self.lease).finish()
    }
}
