//! Waiting without a queue: for several keys at once, and for plain keys, which have none.

use std::future::pending;

use leasehold::{
    Acquire, AcquireRequest, Backoff, Effect, LockBackend, Result, Timestamp, poll_acquire_woken,
};

use super::{AFTER_FAILURE, Queue};
use crate::{node::Resend, ops::ReleaseKind};

impl Queue {
    /// Waits for several keys. Tries again and again until the deadline, also while the server is away.
    pub(crate) async fn acquire_several(
        &self,
        backend: &impl LockBackend,
        request: &AcquireRequest,
        deadline: Timestamp,
    ) -> Result<Acquire> {
        self.poll(backend, request, deadline, pending::<()>, false).await
    }

    /// As [`acquire_several`](Self::acquire_several), for any request. Also tries at once when `woken` says so, as in
    /// [`poll_acquire_woken`]. `unsure`: an earlier try may have been granted.
    pub(crate) async fn poll<W: Future<Output = ()> + Send>(
        &self,
        backend: &impl LockBackend,
        request: &AcquireRequest,
        deadline: Timestamp,
        woken: impl Fn() -> W + Send + Sync,
        mut unsure: bool,
    ) -> Result<Acquire> {
        let policy = Backoff::default();
        let runtime = &self.core.runtime;
        loop {
            let error = match poll_acquire_woken(backend, request, deadline, &policy, &woken).await
            {
                Ok(Acquire::TimedOut(held)) if unsure => {
                    for key in request.keys() {
                        let left = self
                            .core
                            .release(key, request.id(), ReleaseKind::Abandon, Resend::UntilTimeout)
                            .await;
                        left.map_err(|error| error.with_effect(Effect::Unknown))?;
                    }
                    return Ok(Acquire::TimedOut(held));
                }
                Ok(acquired) => return Ok(acquired),
                Err(error) => error,
            };
            unsure |= error.effect() == Effect::Unknown;
            if !error.is_retryable() || runtime.now() >= deadline {
                return Err(if unsure { error.with_effect(Effect::Unknown) } else { error });
            }
            runtime.sleep(AFTER_FAILURE.mul_f64(0.5 + runtime.entropy().unit())).await;
        }
    }
}
