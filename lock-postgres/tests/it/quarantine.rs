//! Tests queries while new locks pause, as they do after a failover.

use leasehold::{ContentionReason, Effect, ErrorKind, ListRequest, Locker, Result};

use crate::support::{Database, LONG, connect, execute};

#[track_caller]
fn assert_quarantine<T: std::fmt::Debug>(result: Result<T>) {
    let error = result.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert_eq!(error.held().map(|held| held.reason), Some(ContentionReason::Quarantine));
    assert!(error.retry_after().is_some_and(|after| !after.is_zero()), "{error}");
}

#[tokio::test]
async fn g8_no_query_calls_a_key_free_during_the_pause() {
    let url = Database::new().url();
    let locker = Locker::new(connect(&url).await);
    let _held = locker.lock("held").ttl(LONG).await.unwrap();
    let _permit = locker.semaphore("sem", 3).permits(1).ttl(LONG).await.unwrap();

    execute(&url, "UPDATE leasehold.meta SET closed_until = leasehold.clock() + 600000000").await;
    assert_quarantine(locker.is_locked("k").await);
    assert_quarantine(locker.inspect("k").await);
    assert_quarantine(locker.election("k").leader().await);
    assert_quarantine(locker.revoke("k").await);
    assert_quarantine(locker.semaphore("sem", 3).available().await);
    assert_quarantine(locker.list("").await);

    // A lease that the server has is reported.
    assert!(locker.is_locked("sem").await.unwrap());
    assert!(locker.inspect("held").await.unwrap().is_locked());
    let first = ListRequest::new("").unwrap();
    let page = locker.list_page(&first).await.unwrap();
    assert_eq!(page.keys.len(), 2);
    let last = first.after(page.next.unwrap());
    assert_quarantine(locker.list_page(&last).await);

    // The lease is removed, but the server may lack a later one.
    let error = locker.revoke("held").await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    assert!(error.to_string().contains("revoked 1 of"), "{error}");
    assert_eq!(locker.revoke("held").await.unwrap_err().effect(), Effect::None);

    execute(&url, "UPDATE leasehold.meta SET closed_until = 0").await;
    assert!(!locker.is_locked("k").await.unwrap());
    assert_eq!(locker.semaphore("sem", 3).available().await.unwrap(), 2);
    let page = locker.list_page(&last).await.unwrap();
    assert_eq!((page.keys.len(), page.next), (1, None));
}
