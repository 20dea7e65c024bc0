//! The same with eyre's reports.

use eyre::{Result, WrapErr as _, ensure};
use leasehold::{Locker, with_lock};
use leasehold_memory::MemoryBackend;

#[with_lock(locker = locker, key = "backup", wait = "0s", keep_alive)]
async fn back_up(locker: &Locker, free: u64) -> Result<()> {
    ensure!(free > 10, "only {free} GB free");
    Ok(())
}

#[tokio::test]
async fn eyre_takes_every_error() -> Result<()> {
    let locker = Locker::new(MemoryBackend::new());
    back_up(&locker, 20).await.wrap_err("the nightly backup")?;
    assert_eq!(back_up(&locker, 5).await.unwrap_err().to_string(), "only 5 GB free");
    let _elsewhere = locker.acquire("backup").await?;
    let report = back_up(&locker, 20).await.wrap_err("the nightly backup").unwrap_err();
    assert!(report.chain().any(|cause| cause.is::<leasehold::Error>()), "{report:?}");
    Ok(())
}
