//! Detects whether tokio's other worker threads are busy, so that a virtual clock can wait for
//! them.

use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

/// The delay between checks of the worker threads.
const POLL_INTERVAL: Duration = Duration::from_micros(100);

/// Whether any other thread of tokio's executor runs a task, or is about to. False on a
/// single-threaded executor, where other tasks run whenever this one yields. Also false outside of
/// tokio, where this is unknown.
pub(super) fn any_worker_busy() -> bool {
    let Ok(executor) = Handle::try_current() else { return false };
    if executor.runtime_flavor() == RuntimeFlavor::CurrentThread {
        return false;
    }

    // This count grows when a worker falls asleep and when it wakes, so it is even while the worker
    // is awake.
    let metrics = executor.metrics();
    let counts =
        || (0..metrics.num_workers()).map(|worker| metrics.worker_park_unpark_count(worker));

    // One of the workers that are awake is this thread, unless it runs a future by `block_on`.
    let own_workers = usize::from(tokio::task::try_id().is_some());

    // The sum is read first and last. If it has not changed, the queue was empty and the other
    // workers were asleep at one instant.
    let before: u64 = counts().sum();
    metrics.global_queue_depth() > 0
        || counts().filter(|count| count % 2 == 0).count() > own_workers
        || counts().sum::<u64>() != before
}

/// Leaves the processor to the other threads.
pub(super) fn yield_to_workers() {
    std::thread::park_timeout(POLL_INTERVAL);
}
