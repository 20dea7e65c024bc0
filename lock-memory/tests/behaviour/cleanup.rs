//! Tests that idle keys are removed without any visible effect.

use leasehold::{
    Cursor, ErrorKind, ListRequest, LockBackend, Runtime, VirtualClock,
    backend::{AcquireRequest, AdminBackend as _},
};
use leasehold_memory::{MemoryBackend, state::Retention};

use crate::support::*;

/// Acquires `count` new keys. Releases half of them, and leaves the rest to expire.
async fn use_keys(backend: &MemoryBackend, name: &str, count: usize) {
    for number in 0..count {
        let key = key(&format!("{name}-{number}"));
        let request = AcquireRequest::new(key.clone(), backend.runtime().lease_id(), ttl_secs(1));
        expect_granted(&backend.try_acquire(&request).await.unwrap());
        if number % 2 == 0 {
            backend.release(&key, request.id()).await.unwrap();
        }
    }
}

fn backend_with_retention(time: u64) -> (MemoryBackend, VirtualClock) {
    let (runtime, clock) = Runtime::manual(1);
    let retention = Retention { time: secs(time), ids: 8 };
    (MemoryBackend::with_retention(runtime, retention), clock)
}

#[tokio::test]
async fn released_and_expired_keys_are_removed_as_new_ones_arrive() {
    let (backend, clock) = backend_with_retention(5);

    use_keys(&backend, "old", 1000).await;
    assert_eq!(backend.keys(), 1000);

    clock.advance(secs(6)).await;
    use_keys(&backend, "new", 1000).await;
    assert_eq!(backend.keys(), 1000, "each new key must replace an old one");

    clock.advance(secs(6)).await;
    use_keys(&backend, "newer", 300).await;
    assert!(backend.keys() <= 700, "{} keys: cleanup must outpace new keys", backend.keys());
}

#[tokio::test]
async fn key_with_a_lease_waiter_or_tombstone_is_kept() {
    let (backend, clock) = backend_with_retention(5);
    for name in ["held", "waited-for"] {
        let held = AcquireRequest::new(key(name), id(1), ttl_secs(100));
        expect_granted(&backend.try_acquire(&held).await.unwrap());
    }

    let request = AcquireRequest::new(key("waited-for"), id(2), ttl_secs(100));
    let mut waiting = backend.acquire(&request, at(300));
    assert!(futures::poll!(&mut waiting).is_pending());

    backend.release(&key("given-up"), id(1)).await.unwrap();
    clock.advance(secs(3)).await;
    backend.release(&key("given-up"), id(2)).await.unwrap();

    // Cleanup now visits every key. The first id's tombstone has expired, but not the second's.
    clock.advance(secs(4)).await;
    use_keys(&backend, "other", 10).await;
    assert_eq!(backend.keys(), 13);
    let late = AcquireRequest::new(key("given-up"), id(2), ttl_secs(1));
    let error = backend.try_acquire(&late).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::IdReused);
    assert!(backend.inspect(&key("held")).await.unwrap().is_locked());

    // The waiter is not polled, so its key is overdue for cleanup, but must be kept.
    clock.jump_to(at(200));
    use_keys(&backend, "another", 30).await;
    assert!(futures::poll!(&mut waiting).is_ready());
    assert!(backend.inspect(&key("waited-for")).await.unwrap().is_locked());
}

#[tokio::test]
async fn tokens_increase_across_cleanup_with_a_paused_clock() {
    let (backend, clock) = backend_with_retention(0);
    clock.advance(secs(1)).await;

    let mut last = None;
    for round in 0..50 {
        let request = AcquireRequest::new(key("k"), backend.runtime().lease_id(), ttl_secs(1));
        let token = expect_granted(&backend.try_acquire(&request).await.unwrap()).token;
        assert!(last < Some(token), "round {round}: {token} after {last:?}");
        last = Some(token);

        backend.release(&key("k"), request.id()).await.unwrap();
        // Each new key triggers the cleanup of some old ones.
        use_keys(&backend, &format!("round-{round}"), 3).await;
    }

    clock.advance(secs(3)).await;
    use_keys(&backend, "last", 200).await;
    assert!(!backend.inspect(&key("k")).await.unwrap().is_locked());
    assert!(backend.keys() <= 200, "{} keys", backend.keys());
}

#[tokio::test]
async fn list_follows_the_keys_that_come_and_go_after_its_first_call() {
    let (backend, clock) = backend_with_retention(5);
    let list = async |request: ListRequest| {
        let page = backend.list(&request.page_size(3).unwrap()).await.unwrap();
        let names: Vec<_> = page.keys.iter().map(|listed| listed.key.as_str()).collect();
        (names.join(" "), page.next.is_some())
    };
    let prefix = |prefix| ListRequest::new(prefix).unwrap();

    use_keys(&backend, "old", 2).await;
    assert_eq!(list(prefix("")).await, ("old-1".to_owned(), false));

    clock.advance(secs(6)).await;
    use_keys(&backend, "new", 2).await;
    let set = AcquireRequest::for_keys([key("a"), key("b")], id(1), ttl_secs(1)).unwrap();
    expect_granted(&backend.try_acquire(&set).await.unwrap());
    assert_eq!(list(prefix("")).await, ("a b new-1".to_owned(), false), "no old key may follow");
    assert_eq!(list(prefix("new").after(Cursor::new("a"))).await, ("new-1".to_owned(), false));
}
