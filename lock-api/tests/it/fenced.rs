//! Tests that a `FencedStore` rejects stale holders.

use leasehold::{
    Downgrade, ErrorKind, Locker,
    fenced::{FencedAccess, FencedStore},
};
use leasehold_memory::{FencedMemory, MemoryBackend};

fn is_stale<T>(access: &FencedAccess<T>) -> bool {
    matches!(access, FencedAccess::Stale(_))
}

/// If only writes were fenced, the paused holder's write would succeed and then be overwritten.
#[tokio::test]
async fn stale_write_is_rejected_after_the_next_holder_reads() {
    let locker = Locker::new(MemoryBackend::new());
    let store = FencedMemory::new();
    let paused = locker.acquire("n").await.unwrap();
    let old = store.read("n", paused.fence()).await.unwrap();
    assert_eq!(old, FencedAccess::Done(None));

    locker.revoke("n").await.unwrap();
    let next = locker.acquire("n").await.unwrap();
    let seen = store.read("n", next.fence()).await.unwrap();
    assert_eq!(seen, FencedAccess::Done(None));

    let error = store.write("n", paused.fence(), b"1").await.unwrap().or_lost().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LeaseLost);
    let stale = paused.token();
    let newest = next.token();
    assert_eq!(error.to_string(), format!("stale fence: token {stale} after {newest} was seen"));

    assert_eq!(store.write("n", next.fence(), b"1").await.unwrap(), FencedAccess::Done(()));
}

/// Readers hold the key together, although each has a greater token than the one before.
#[tokio::test]
async fn fences_allow_concurrent_readers_but_order_them_with_writers() {
    let locker = Locker::new(MemoryBackend::new());
    let store = FencedMemory::new();
    let first = locker.read("n").await.unwrap();
    let second = locker.read("n").await.unwrap();

    for reader in [&second, &first, &second] {
        assert_eq!(store.read("n", reader.fence()).await.unwrap(), FencedAccess::Done(None));
    }

    let first_fence = first.fence();
    let second_fence = second.fence();
    first.release().await.unwrap();
    second.release().await.unwrap();
    let mut writer = locker.write("n").await.unwrap();
    let write_fence = writer.fence();
    let done = FencedAccess::Done(());
    assert_eq!(store.write("n", write_fence, b"1").await.unwrap(), done);
    assert!(is_stale(&store.read("n", first_fence).await.unwrap()));
    assert!(is_stale(&store.read("n", second_fence).await.unwrap()));

    // After a downgrade, the writer can read alongside a newer reader, but can no longer write.
    assert_eq!(writer.downgrade().await.unwrap(), Downgrade::Downgraded);
    let reader = locker.read("n").await.unwrap();
    let expected = FencedAccess::Done(Some(b"1".to_vec()));
    assert_eq!(store.read("n", reader.fence()).await.unwrap(), expected);
    assert_eq!(store.read("n", writer.fence()).await.unwrap(), expected);
    assert!(is_stale(&store.write("n", write_fence, b"2").await.unwrap()));
}

/// A semaphore with one permit is fenced like an exclusive lock.
#[tokio::test]
async fn stale_fence_of_a_single_permit_semaphore_is_rejected() {
    let locker = Locker::new(MemoryBackend::new());
    let store = FencedMemory::new();
    let semaphore = locker.semaphore("n", 1);
    let paused = semaphore.acquire().await.unwrap();
    let stale = paused.fence();
    paused.release().await.unwrap();

    let next = semaphore.acquire().await.unwrap();
    assert_eq!(store.read("n", next.fence()).await.unwrap(), FencedAccess::Done(None));
    assert!(is_stale(&store.write("n", stale, b"late").await.unwrap()));
}
