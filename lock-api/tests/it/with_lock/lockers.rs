//! Whatever `let locker: &Locker = &…` takes can be named as the locker, and a re-entrant scope
//! too.

use std::{
    io,
    sync::{Arc, LazyLock, OnceLock},
};

use leasehold::{Error, Locker, ReentrantScope, Result, with_lock};
use leasehold_memory::MemoryBackend;

/// A company's own crate that hands the library on.
mod company {
    pub(crate) mod locks {
        pub(crate) use leasehold::*;
    }
}

static SHARED: LazyLock<Locker> = LazyLock::new(|| Locker::new(MemoryBackend::new()));

async fn connected() -> io::Result<Arc<Locker>> {
    tokio::task::yield_now().await;
    Ok(Arc::new(SHARED.clone()))
}

#[with_lock(locker = SHARED, key = "a")]
async fn in_a_static() -> Result<bool> {
    SHARED.is_locked("a").await
}

#[with_lock(locker = connected().await?, key = "b")]
async fn made_on_the_spot() -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    Ok(SHARED.is_locked("b").await?)
}

#[with_lock(locker = match tenant { Some(own) => own, None => &*SHARED }, key = "c")]
async fn one_of_two(tenant: Option<&Locker>) -> Result<bool> {
    tenant.unwrap_or(&SHARED).is_locked("c").await
}

#[with_lock(locker = once.get().ok_or_else(|| Error::unsupported("locks"))?, key = "d")]
async fn perhaps_there(once: &OnceLock<Locker>) -> Result<bool> {
    SHARED.is_locked("d").await
}

#[with_lock(crate = company::locks, locker = SHARED, key = "e", lease = lease, on_contention = skip)]
async fn handed_on() -> Result<Option<u64>> {
    Ok(Some(lease.token().get()))
}

#[with_lock(crate = "company::locks", locker = SHARED, key = "e", on_error = |error| error.to_string())]
async fn handed_on_as_text() -> String {
    "e".to_owned()
}

#[tokio::test]
async fn any_expression_for_a_locker_is_taken() {
    assert!(in_a_static().await.unwrap());
    assert!(made_on_the_spot().await.unwrap());
    assert!(one_of_two(None).await.unwrap());
    assert!(one_of_two(Some(&Locker::new(MemoryBackend::new()))).await.unwrap());
    let once = OnceLock::new();
    assert!(perhaps_there(&once).await.is_err());
    once.set(SHARED.clone()).unwrap();
    assert!(perhaps_there(&once).await.unwrap());
    assert!(handed_on().await.unwrap().is_some());
    assert_eq!(handed_on_as_text().await, "e");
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
async fn a_locked_function_can_call_another_of_the_same_key_in_a_scope() {
    let scope = SHARED.reentrant();
    assert!(close(&scope, 7).await.unwrap());
    assert!(!SHARED.is_locked("account:7").await.unwrap());
    let held = SHARED.acquire("account:8").await.unwrap();
    assert!(pay_out(&scope, 8).await.unwrap_err().is_contended());
    held.release().await.unwrap();
}
