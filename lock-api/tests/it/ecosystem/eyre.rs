//! eyre: a lock error stays in a report's chain of causes.

use eyre::{Result, WrapErr as _, ensure};
use leasehold::{Locker, with_lock};
use leasehold_memory::MemoryBackend;

#[with_lock(locker = locker, key = "backup", wait = "0s", keep_alive)]
async fn back_up(locker: &Locker, free_gb: u64) -> Result<()> {
    ensure!(free_gb > 10, "only {free_gb} GB free");
    Ok(())
}

#[tokio::test]
async fn lock_errors_convert_to_eyre() -> Result<()> {
    let locker = Locker::new(MemoryBackend::new());

    back_up(&locker, 20).await.wrap_err("the nightly backup")?;
    assert_eq!(back_up(&locker, 5).await.unwrap_err().to_string(), "only 5 GB free");

    let _other_holder = locker.acquire("backup").await?;
    let report = back_up(&locker, 20).await.wrap_err("the nightly backup").unwrap_err();
    assert!(report.chain().any(|cause| cause.is::<leasehold::Error>()), "{report:?}");
    Ok(())
}
