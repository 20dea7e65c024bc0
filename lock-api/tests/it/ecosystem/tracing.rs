//! tracing: lock events appear in the function's span, and a request can have its own span.

use leasehold::{Locker, Result, with_lock};
use leasehold_memory::MemoryBackend;
use tracing::{Instrument as _, info_span, instrument};

/// The attributes work in either order. With `#[instrument]` first, the span includes the wait.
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
async fn with_lock_combines_with_instrument_in_either_order() -> Result<()> {
    let locker = Locker::new(MemoryBackend::new());

    assert_eq!(report(&locker, 1).await?, Some(1));
    assert!(mail(&locker, 1).await?);

    let guard = locker.lock("report:2").keep_alive().instrument(info_span!("by hand")).await?;
    assert_eq!(report(&locker, 2).await?, None);
    guard.finish().await?;
    Ok(())
}
