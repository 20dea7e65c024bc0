//! Runs the threading cases on the in-memory backend.

mod cases;

use std::sync::Arc;

use futures::FutureExt as _;
use leasehold::{Locker, Loss};
use leasehold_memory::MemoryBackend;

use crate::support::spawn;

async fn connect() -> ((), cases::Clients) {
    // Once a process has paused any clock, tokio needs its thread-local to read the time.
    let pausing = || tokio::runtime::Builder::new_current_thread().start_paused(true).build();
    spawn(async move { pausing().unwrap().shutdown_background() }).await.unwrap();

    let memory = MemoryBackend::new();
    ((), [Arc::new(memory.clone()), Arc::new(memory)])
}

cases::enrol!(connect);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_first_use_of_a_locker_misses_no_revocation() {
    for _ in 0..400 {
        let locker = &Locker::new(MemoryBackend::new());
        cases::race(["a", "b"].map(|key| {
            let revoking = async move {
                let guard = locker.lock(key).await.unwrap();
                locker.revoke(key).await.unwrap();
                assert_eq!(guard.loss(), Some(Loss::Revoked));
            };
            revoking.boxed()
        }));
    }
}
