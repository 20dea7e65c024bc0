//! A nightly job with spans: the lock's events are in the span of the function, and a request can
//! have its own.

use leasehold::{Locker, Result, with_lock};
use leasehold_memory::MemoryBackend;
use tracing::{Instrument as _, info_span, instrument};

/// The attributes can be in either order: with the lock below, the span has the wait in it too.
#[instrument(skip(locker), err)]
#[with_lock(locker = locker, key = "report:{day}", keep_alive, on_contention = skip)]
async fn report(locker: &Locker, day: u32) -> Result<Option<u32>> {
    tracing::info!("writing the report");
    Ok(Some(day))
}

#[with_lock(locker = locker, key = "mail:{day}", keep_alive)]
#[instrument(skip_all, fields(day))]
async fn mail(locker: &Locker, day: u32) -> Result<bool> {
    locker.is_locked(format!("mail:{day}")).await
}

#[tokio::test]
async fn spans_and_locks_go_together() -> Result<()> {
    let locker = Locker::new(MemoryBackend::new());
    assert_eq!(report(&locker, 1).await?, Some(1));
    assert!(mail(&locker, 1).await?);
    let held = locker.lock("report:2").keep_alive().instrument(info_span!("by hand")).await?;
    assert_eq!(report(&locker, 2).await?, None);
    held.finish().await?;
    Ok(())
}
