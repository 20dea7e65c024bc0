//! What a lock adds to a future is fixed: it depends neither on the body nor on the locks around
//! it.
#![expect(clippy::large_futures, reason = "they are what is measured")]

use leasehold::Locker;
use leasehold_memory::MemoryBackend;

use super::measured::{LOCK, body, sizes, three};

#[test]
fn no_future_is_larger_than_a_lock() {
    let locker = Locker::new(MemoryBackend::new());
    for (name, size) in sizes(&locker) {
        assert!(size <= LOCK, "{name}: {size} bytes");
    }
}

/// Above that, glibc merges its free blocks at each allocation of a boxed future.
#[tokio::test]
async fn a_future_that_only_acquires_and_finishes_is_below_a_kilobyte() {
    let locker = Locker::new(MemoryBackend::new());
    let pair = async { locker.acquire("a").await?.finish().await };
    assert!(size_of_val(&pair) <= 1_000, "{} bytes", size_of_val(&pair));
    pair.await.unwrap();
}

#[tokio::test]
async fn locks_within_locks_add_and_never_multiply() {
    let locker = Locker::new(MemoryBackend::new());
    assert_eq!(three::<0x10000>(&locker).await.unwrap(), 1);
    let nested = locker.with("1", async |_| {
        let inner = locker
            .lock_all(["2", "3"])
            .with(async |_| locker.reentrant().with("4", async |_| body::<0x10000>().await).await);
        inner.await
    });
    assert!(size_of_val(&nested) <= LOCK, "{} bytes", size_of_val(&nested));
    assert_eq!(nested.await.unwrap().unwrap().unwrap().unwrap(), 1);
}
