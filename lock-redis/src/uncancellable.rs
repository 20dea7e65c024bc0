//! Completes shared work in the background if the caller that began it is cancelled.
//!
//! Several callers may need the same work, such as a heartbeat, which one of them does while the
//! others wait. If that one times out, the next has little time left too. On a slow server, each
//! would then restart the work, and none would finish it.

use std::{future::poll_fn, task::Poll};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::Runtime;

/// Awaits `work` in place. If this future is dropped after its first poll, the rest of `work` is
/// spawned on the backend's thread.
///
/// Without such a thread, `work` is dropped. The caller's executor might never run again, and
/// `work` would keep the mutexes that it holds.
pub(crate) async fn uncancellable<T: 'static>(runtime: &Runtime, work: BoxFuture<'static, T>) -> T {
    let mut unfinished = SpawnOnDrop { runtime, work: Some(work) };
    poll_fn(|context| {
        // Taken out, so that it is not spawned after it has completed or panicked.
        let Some(mut work) = unfinished.work.take() else { return Poll::Pending };
        let poll = work.poll_unpin(context);
        unfinished.work = poll.is_pending().then_some(work);
        poll
    })
    .await
}

/// Holds the work between polls.
struct SpawnOnDrop<'a, T: 'static> {
    runtime: &'a Runtime,
    work: Option<BoxFuture<'static, T>>,
}

impl<T> Drop for SpawnOnDrop<'_, T> {
    fn drop(&mut self) {
        if let Some(work) = self.work.take()
            && self.runtime.is_background()
        {
            self.runtime.spawn(work.map(drop).boxed());
        }
    }
}
