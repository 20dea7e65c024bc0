//! Tests the `locker` option, which accepts any expression that derefs to a `Locker` or a
//! `ReentrantScope`.

use std::{
    io,
    sync::{Arc, LazyLock, OnceLock},
};

use leasehold::{Error, Locker, ReentrantScope, Result, with_lock};
use leasehold_memory::MemoryBackend;

/// Stands in for a crate that re-exports the library.
mod company {
    pub(crate) mod locks {
        pub(crate) use leasehold::*;
    }
}

static SHARED: LazyLock<Locker> = LazyLock::new(|| Locker::new(MemoryBackend::new()));

async fn connect() -> io::Result<Arc<Locker>> {
    tokio::task::yield_now().await;
    Ok(Arc::new(SHARED.clone()))
}

#[with_lock(locker = SHARED, key = "a")]
async fn from_static() -> Result<bool> {
    SHARED.is_locked("a").await
}

#[with_lock(locker = connect().await?, key = "b")]
async fn from_await() -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    Ok(SHARED.is_locked("b").await?)
}

#[with_lock(locker = match tenant { Some(own) => own, None => &*SHARED }, key = "c")]
async fn from_match(tenant: Option<&Locker>) -> Result<bool> {
    tenant.unwrap_or(&SHARED).is_locked("c").await
}

#[with_lock(locker = once.get().ok_or_else(|| Error::unsupported("locks"))?, key = "d")]
async fn from_once_lock(once: &OnceLock<Locker>) -> Result<bool> {
    SHARED.is_locked("d").await
}

#[with_lock(crate = company::locks, locker = SHARED, key = "e", lease = lease, on_contention = skip)]
async fn reexported() -> Result<Option<u64>> {
    Ok(Some(lease.token().get()))
}

#[with_lock(crate = "company::locks", locker = SHARED, key = "e", on_error = |error| error.to_string())]
async fn reexported_with_quoted_path() -> String {
    "e".to_owned()
}

#[tokio::test]
async fn locker_accepts_any_expression() {
    assert!(from_static().await.unwrap());
    assert!(from_await().await.unwrap());
    assert!(from_match(None).await.unwrap());
    assert!(from_match(Some(&Locker::new(MemoryBackend::new()))).await.unwrap());

    let once = OnceLock::new();
    assert!(from_once_lock(&once).await.is_err());
    once.set(SHARED.clone()).unwrap();
    assert!(from_once_lock(&once).await.unwrap());

    assert!(reexported().await.unwrap().is_some());
    assert_eq!(reexported_with_quoted_path().await, "e");
}

#[with_lock(locker = scope, key = "account:{id}", lease = lease)]
async fn close(scope: &ReentrantScope, id: u64) -> Result<bool> {
    Ok(pay_out(scope, id).await? == lease.token().get())
}

#[with_lock(locker = scope, key = "account:{id}", wait = "0s", lease = lease)]
async fn pay_out(scope: &ReentrantScope, id: u64) -> Result<u64> {
    Ok(lease.token().get())
}

#[tokio::test]
async fn locked_functions_can_nest_in_a_reentrant_scope() {
    let scope = SHARED.reentrant();
    assert!(close(&scope, 7).await.unwrap());
    assert!(!SHARED.is_locked("account:7").await.unwrap());

    let held = SHARED.acquire("account:8").await.unwrap();
    assert!(pay_out(&scope, 8).await.unwrap_err().is_contended());
    held.release().await.unwrap();
}
