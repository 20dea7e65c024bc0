//! Resources that refuse a stale holder.

use leasehold::{
    Downgrade, ErrorKind, Locker,
    fenced::{FencedAccess, FencedStore},
};
use leasehold_memory::{FencedMemory, MemoryBackend};

fn is_stale<T>(access: &FencedAccess<T>) -> bool {
    matches!(access, FencedAccess::Stale(_))
}

/// The lost update that a fence on writes alone lets through: the paused holder's read comes first.
#[tokio::test]
async fn no_update_is_lost_when_a_paused_holder_wakes_between_its_read_and_its_write() {
    let locker = Locker::new(MemoryBackend::new());
    let store = FencedMemory::new();
    let paused = locker.acquire("n").await.unwrap();
    let old = store.read("n", paused.fence()).await.unwrap();
    assert_eq!(old, FencedAccess::Done(None));
    locker.revoke("n").await.unwrap();
    let next = locker.acquire("n").await.unwrap();
    let seen = store.read("n", next.fence()).await.unwrap();
    assert_eq!(seen, FencedAccess::Done(None));
    let late = store.write("n", paused.fence(), b"1").await.unwrap().or_lost().unwrap_err();
    assert_eq!(late.kind(), ErrorKind::LeaseLost);
    let (shown, newest) = (paused.token(), next.token());
    assert_eq!(late.to_string(), format!("stale fence: token {shown} after {newest} was seen"));
    assert_eq!(store.write("n", next.fence(), b"1").await.unwrap(), FencedAccess::Done(()));
}

/// Readers hold the key together, and each token is greater than the one before.
#[tokio::test]
async fn readers_do_not_refuse_each_other_but_a_writer_and_they_do() {
    let (locker, store) = (Locker::new(MemoryBackend::new()), FencedMemory::new());
    let (first, second) = (locker.read("n").await.unwrap(), locker.read("n").await.unwrap());
    for reader in [&second, &first, &second] {
        assert_eq!(store.read("n", reader.fence()).await.unwrap(), FencedAccess::Done(None));
    }
    let (stale, last) = (first.fence(), second.fence());
    first.release().await.unwrap();
    second.release().await.unwrap();
    let mut writer = locker.write("n").await.unwrap();
    let (shown, done) = (writer.fence(), FencedAccess::Done(()));
    assert_eq!(store.write("n", shown, b"1").await.unwrap(), done);
    assert!(is_stale(&store.read("n", stale).await.unwrap()));
    assert!(is_stale(&store.read("n", last).await.unwrap()));
    // One that goes on as a reader has company from now on.
    assert_eq!(writer.downgrade().await.unwrap(), Downgrade::Downgraded);
    let beside = locker.read("n").await.unwrap();
    let seen = FencedAccess::Done(Some(b"1".to_vec()));
    assert_eq!(store.read("n", beside.fence()).await.unwrap(), seen);
    assert_eq!(store.read("n", writer.fence()).await.unwrap(), seen);
    assert!(is_stale(&store.write("n", shown, b"2").await.unwrap()));
}

/// The only permit is as good as a lock.
#[tokio::test]
async fn the_fence_of_all_permits_is_refused_after_the_next_holder() {
    let (locker, store) = (Locker::new(MemoryBackend::new()), FencedMemory::new());
    let one = locker.semaphore("n", 1);
    let paused = one.acquire().await.unwrap();
    let stale = paused.fence();
    paused.release().await.unwrap();
    let next = one.acquire().await.unwrap();
    assert_eq!(store.read("n", next.fence()).await.unwrap(), FencedAccess::Done(None));
    assert!(is_stale(&store.write("n", stale, b"late").await.unwrap()));
}
