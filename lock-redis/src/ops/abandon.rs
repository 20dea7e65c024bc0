//! Abandons a lease id whose caller is gone: removes its queue entry, or ends the lease that it was
//! just granted.
//!
//! A waiter does this when it is dropped. The pub/sub listener does it if a grant arrives later.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use leasehold::{__internal::is_thread_ending, Backoff, LeaseId, LockKey, observe};

use super::core::Core;
use crate::{args::ReleaseKind, node::RetryPolicy};

/// The backoff between attempts.
const RETRY_BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_secs(1));

/// Starts to abandon `id`, and returns at once, so that `Drop` can call it.
///
/// `lifetime` is how long a lease with this id could block its key.
pub(crate) fn abandon_in_background(
    core: &Arc<Core>,
    key: LockKey,
    id: LeaseId,
    lifetime: Duration,
) {
    // Without an executor, nothing is sent. The queue entry then expires after `ticket_ttl`, and a
    // lease after its lifetime.
    if !core.runtime.can_spawn() {
        return;
    }

    let task_core = Arc::clone(core);
    let mut task = Box::pin(async move { retry_abandon(&task_core, &key, id, lifetime).await });

    // Polling once here queues the release ahead of the caller's next request. An exiting thread
    // must not poll, because tokio's thread-locals may be gone.
    let is_done = !is_thread_ending() && task.as_mut().now_or_never().is_some();
    if !is_done {
        core.runtime.spawn(task);
    }
}

/// Retries until the server responds, or until the id can do no more harm: its queue entry and its
/// lease have expired, and its acquire can no longer arrive.
async fn retry_abandon(core: &Core, key: &LockKey, id: LeaseId, lifetime: Duration) {
    let until = core.runtime.now() + (core.ticket_ttl + lifetime).max(core.max_transit);
    let mut delays = RETRY_BACKOFF.delays(core.runtime.entropy());

    while let Err(error) =
        core.release(key, id, ReleaseKind::Abandon, RetryPolicy::InBackground).await
    {
        if !error.is_retryable() || core.runtime.now() >= until {
            observe::debug!(%key, %error, "an id could not be given up; its ttl or minimum hold will end it");
            return;
        }
        core.runtime.sleep(delays.next().unwrap_or_default()).await;
    }
}
