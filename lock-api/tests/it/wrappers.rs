//! Tests the backend wrappers `Prefix` and `Timeout`.

use std::{sync::Arc, time::Duration};

use leasehold::{
    Capability, Downgrade, Effect, Error, ErrorKind, LockBackend, Locker, Mode,
    wrap::{Prefix, Timeout},
};
use leasehold_memory::MemoryBackend;

use crate::support::{FaultyBackend, key, manual_locker, ms, secs, spawn};

fn prefixed(server: &Arc<MemoryBackend>, prefix: &str) -> Locker {
    Locker::new(Prefix::new(Arc::clone(server), prefix).unwrap())
}

#[tokio::test]
async fn prefixes_on_one_server_are_isolated() {
    let server = Arc::new(MemoryBackend::new());
    let a = prefixed(&server, "a:");
    let b = prefixed(&server, "b:");

    let guard = a.acquire("k").await.unwrap();
    let _other = b.lock("k").fail_fast().await.unwrap();
    assert!(a.try_acquire("k").await.unwrap().is_none());
    assert!(server.inspect(&key("a:k")).await.unwrap().is_locked());

    assert_eq!(a.revoke("k").await.unwrap().leases, 1);
    assert!(guard.loss().is_some(), "the holder is notified through the wrapper");
    assert!(b.is_locked("k").await.unwrap());
}

#[tokio::test]
async fn prefix_forwards_capabilities() {
    let inner = Arc::new(MemoryBackend::new());
    let outer = Prefix::new(Arc::clone(&inner), "a:").unwrap();

    assert_eq!(outer.capabilities(), inner.capabilities());
    assert!(outer.capabilities().has(Capability::Queue));
    assert!(outer.batch().is_some() && outer.admin().is_some());
    assert!(outer.downgrader().is_some());
}

#[test]
fn invalid_prefix_is_rejected() {
    let expect_invalid = |prefix: String| {
        let error: Error = Prefix::new(MemoryBackend::new(), prefix).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        error.to_string()
    };

    assert!(expect_invalid(String::new()).contains("at least 1 byte"));
    assert!(expect_invalid("a\nb".into()).contains("control"));
    assert!(expect_invalid("x".repeat(512)).contains("at most 511 bytes"));
}

#[tokio::test]
async fn key_that_is_too_long_with_its_prefix_is_rejected() {
    let server = Arc::new(MemoryBackend::new());
    let locker = prefixed(&server, "tenant:");

    let error = locker.acquire("x".repeat(510)).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Invalid, Effect::None));
}

#[tokio::test]
async fn error_names_the_key_without_the_prefix() {
    let locker = prefixed(&Arc::new(MemoryBackend::new()), "a:");
    let _permit = locker.semaphore("gpu", 2).acquire().await.unwrap();

    let error = locker.semaphore("gpu", 3).acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LimitMismatch);
    assert_eq!(error.key(), Some(&key("gpu")), "{error}");
}

#[tokio::test]
async fn timeout_fails_with_unknown_effect() {
    let (memory, clock) = MemoryBackend::manual(1);
    let faulty = FaultyBackend::new(memory);
    let faults = Arc::clone(&faulty.faults);
    let bounded = Arc::new(Timeout::new(faulty, ms(200)).unwrap());

    faults.drop_requests(true);
    let backend = Arc::clone(&bounded);
    let id = bounded.runtime().lease_id();
    let releasing = spawn(async move { backend.release(&key("k"), id).await.unwrap_err() });
    clock.advance(ms(199)).await;
    assert!(!releasing.is_finished());

    clock.advance(ms(1)).await;
    let error = releasing.await.unwrap();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));

    assert!(Timeout::new(MemoryBackend::new(), secs(0)).is_err());
}

#[tokio::test]
async fn unlimited_timeout_allows_renewals() {
    let (memory, clock) = MemoryBackend::manual(1);
    let locker = Locker::new(Timeout::new(memory, Duration::MAX).unwrap());
    let guard = locker.lock("k").keep_alive().await.unwrap();

    clock.advance(secs(100)).await;
    assert!(guard.is_valid());
}

#[tokio::test]
async fn timeout_passes_a_prompt_response_through() {
    let (locker, _, clock) = manual_locker();
    let id = locker.runtime().lease_id();
    assert!(
        Timeout::new(MemoryBackend::new(), ms(1)).unwrap().release(&key("k"), id).await.is_ok()
    );
    clock.settle().await;
}

#[tokio::test]
async fn prefix_and_timeout_apply_to_downgrade() {
    let server = Arc::new(MemoryBackend::new());
    let prefixed = Prefix::new(Arc::clone(&server), "a:").unwrap();
    let locker = Locker::new(Timeout::new(prefixed, secs(1)).unwrap());
    let mut writer = locker.write("doc").await.unwrap();

    assert_eq!(writer.downgrade().await.unwrap(), Downgrade::Downgraded);
    let state = server.inspect(&key("a:doc")).await.unwrap();
    assert_eq!(state.leases[0].mode, Mode::READ);

    let (memory, clock) = MemoryBackend::manual(1);
    let faulty = FaultyBackend::new(memory);
    faulty.faults.drop_requests(true);
    let bounded = Timeout::new(faulty, ms(200)).unwrap();
    let id = bounded.runtime().lease_id();

    let downgrading = spawn(async move {
        bounded.downgrader().unwrap().downgrade(&key("k"), id).await.unwrap_err()
    });
    clock.advance(ms(200)).await;
    assert_eq!(downgrading.await.unwrap().effect(), Effect::Unknown);
}
