//! Tests that a lock adds a fixed size to a future, whatever the body and the enclosing locks.
#![expect(clippy::large_futures, reason = "their size is under test")]

use leasehold::Locker;
use leasehold_memory::MemoryBackend;

use super::measured_sizes::{MAX_LOCK_OVERHEAD, body, sizes, under_three_locks};

#[test]
fn futures_stay_within_the_size_limit() {
    let locker = Locker::new(MemoryBackend::new());
    for (name, size) in sizes(&locker) {
        assert!(size <= MAX_LOCK_OVERHEAD, "{name}: {size} bytes");
    }
}

/// Above a kilobyte, glibc consolidates its free blocks at each allocation of a boxed future.
#[tokio::test]
async fn acquire_and_finish_future_fits_in_a_kilobyte() {
    let locker = Locker::new(MemoryBackend::new());
    let pair = async { locker.acquire("a").await?.finish().await };
    assert!(size_of_val(&pair) <= 1_000, "{} bytes", size_of_val(&pair));
    pair.await.unwrap();
}

#[tokio::test]
async fn nested_locks_do_not_multiply_the_future_size() {
    let locker = Locker::new(MemoryBackend::new());
    assert_eq!(under_three_locks::<0x10000>(&locker).await.unwrap(), 1);

    let nested = locker.with("1", async |_| {
        let inner = locker
            .lock_all(["2", "3"])
            .with(async |_| locker.reentrant().with("4", async |_| body::<0x10000>().await).await);
        inner.await
    });
    assert!(size_of_val(&nested) <= MAX_LOCK_OVERHEAD, "{} bytes", size_of_val(&nested));
    assert_eq!(nested.await.unwrap().unwrap().unwrap().unwrap(), 1);
}
