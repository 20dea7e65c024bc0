//! Waiting without a queue.

use std::{future::pending, pin::pin};

use super::{Backoff, LockBackend};
use crate::{
    Contention, ContentionReason, Effect, Error, ErrorKind, Result, Runtime, Timestamp,
    backend::{Acquire, AcquireRequest, TryAcquire},
    time::{timeout, timeout_at},
};

/// Waits by trying again with jittered backoff, for backends without a queue: their
/// [`acquire`](LockBackend::acquire) is a call to this. Waiters are not served in order, so
/// guarantee G6 does not hold.
///
/// # Errors
/// Those of [`try_acquire`](LockBackend::try_acquire). An error ends the wait at once if another
/// try can't help. After one that [`is_retryable`](Error::is_retryable) the wait goes on, and an
/// error is returned only if the last try fails. A try without an answer within the ttl has failed.
///
/// # Cancellation safety
/// Nothing stays behind but what a dropped `try_acquire` leaves.
pub async fn poll_acquire(
    backend: &(impl LockBackend + ?Sized),
    request: &AcquireRequest,
    deadline: Timestamp,
) -> Result<Acquire> {
    poll_acquire_with(backend, request, deadline, &Backoff::default()).await
}

/// As [`poll_acquire`], with this policy.
///
/// # Errors
/// As [`poll_acquire`].
pub async fn poll_acquire_with(
    backend: &(impl LockBackend + ?Sized),
    request: &AcquireRequest,
    deadline: Timestamp,
    policy: &Backoff,
) -> Result<Acquire> {
    poll_acquire_woken(backend, request, deadline, policy, pending::<()>).await
}

/// As [`poll_acquire_with`], for a backend that may be notified when a key becomes free: the next
/// try comes when the future of `woken` is ready, or after the policy's delay if that is sooner.
///
/// `woken` is called before each try. The future that it returns must also be ready if the
/// notification came between that call and the first poll, so that none is missed during the try.
/// [`Notify::notified`](tokio::sync::Notify::notified) returns such a future.
///
/// # Errors
/// As [`poll_acquire`].
pub async fn poll_acquire_woken<W: Future<Output = ()>>(
    backend: &(impl LockBackend + ?Sized),
    request: &AcquireRequest,
    deadline: Timestamp,
    policy: &Backoff,
    woken: impl Fn() -> W,
) -> Result<Acquire> {
    // A try ends after the ttl: a lease whose grant arrives later is over, and a lost answer must
    // not hold up the wait.
    let ttl = request.ttl().get();
    let try_once = || async {
        let tried = timeout(backend.runtime().clock(), ttl, backend.try_acquire(request)).await;
        tried.unwrap_or_else(|| Err(Error::no_answer("acquire", ttl)))
    };
    wait_by_trying(backend, request, deadline, policy, woken, try_once).await
}

/// As [`poll_acquire_woken`], with any way to try.
pub(crate) async fn wait_by_trying<
    W: Future<Output = ()>,
    T: Future<Output = Result<TryAcquire>>,
>(
    backend: &(impl LockBackend + ?Sized),
    request: &AcquireRequest,
    deadline: Timestamp,
    policy: &Backoff,
    woken: impl Fn() -> W,
    try_once: impl Fn() -> T,
) -> Result<Acquire> {
    let Tries { last, unsure } =
        try_until(backend.runtime(), deadline, policy, woken, try_once).await;

    let last = match (last, &unsure) {
        (Ok(TryAcquire::Granted(grant)), _) => return Ok(Acquire::Granted(grant)),
        (Ok(TryAcquire::Held(held)), _) => Ok(held),
        (Err(error), None) => return Err(error),
        // The try without an answer may have used the id up.
        (Err(error), Some(cause)) if error.kind() == ErrorKind::IdReused => {
            return Err(cause.clone());
        }
        (Err(error), Some(_)) if !error.is_retryable() => {
            return Err(error.with_effect(Effect::Unknown));
        }
        (Err(error), Some(_)) => Err(error),
    };

    // The wait is over without a grant. A failed release matters only if a try may take effect.
    match give_up(backend, request).await {
        Err(error) if unsure.is_some() => {
            Err(last.err().unwrap_or(error).with_effect(Effect::Unknown))
        }
        _ => last.map(Acquire::TimedOut),
    }
}

/// What came of a series of tries.
pub(crate) struct Tries {
    pub(crate) last: Result<TryAcquire>,
    /// The error of the latest try that may still take effect.
    pub(crate) unsure: Option<Error>,
}

/// Tries until the key is granted, another try can't help, or the deadline or the attempts are
/// over. There is at least one try.
pub(crate) async fn try_until<W: Future<Output = ()>, T: Future<Output = Result<TryAcquire>>>(
    runtime: &Runtime,
    deadline: Timestamp,
    policy: &Backoff,
    woken: impl Fn() -> W,
    try_once: impl Fn() -> T,
) -> Tries {
    let mut delays = policy.delays(runtime.entropy());
    let mut unsure = None;
    loop {
        // Made before the try, so that a notification during the try is not missed.
        let woken = pin!(woken());
        let last = try_once().await;
        let held = match &last {
            Ok(TryAcquire::Granted(_)) => return Tries { last, unsure },
            Ok(TryAcquire::Held(held)) => Some(held),
            Err(error) if !error.is_retryable() => return Tries { last, unsure },
            Err(error) => {
                if error.effect() == Effect::Unknown {
                    unsure = Some(error.clone());
                }
                None
            }
        };

        let now = runtime.now();
        let Some(delay) = delays.next().filter(|_| now < deadline) else {
            return Tries { last, unsure };
        };

        let planned = now + delay;
        let wake = held.map_or(planned, |held| wake_at(held, planned, now));
        let _whichever_comes_first = timeout_at(runtime.clock(), wake.min(deadline), woken).await;
    }
}

/// Gives the id up, so that it is never granted after the wait. If every try was answered, the id
/// holds nothing, and a failure here does no harm.
async fn give_up(backend: &(impl LockBackend + ?Sized), request: &AcquireRequest) -> Result<()> {
    let releases = request.keys().iter().map(|key| backend.release(key, request.id()));
    futures::future::join_all(releases)
        .await
        .into_iter()
        .try_for_each(|released| released.map(drop))
}

/// When to try next: as planned, or when the lease in the way runs out, if that is known and
/// sooner.
fn wake_at(held: &Contention, planned: Timestamp, now: Timestamp) -> Timestamp {
    let ends = held.retry_after.map(|after| now + after);
    let ends = ends.filter(|_| held.reason == ContentionReason::Lease);
    planned.min(ends.unwrap_or(planned))
}
