//! Tests tokio's paused time, as the testing guide describes it.

#![expect(clippy::disallowed_methods, reason = "these methods are under test")]

use std::time::Duration;

use leasehold::Locker;
use leasehold_memory::MemoryBackend;

#[tokio::test(start_paused = true)]
async fn sleep_runs_renewals_but_advance_skips_them() {
    let minute = Duration::from_secs(60);
    let locker = Locker::new(MemoryBackend::new());
    let guard = locker.lock("k").keep_alive().await.unwrap();

    tokio::time::sleep(minute).await;
    assert!(guard.is_valid());

    tokio::time::advance(minute).await;
    assert!(!guard.is_valid());
}
