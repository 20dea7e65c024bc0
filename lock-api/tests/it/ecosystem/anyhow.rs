//! anyhow: `?` propagates lock errors, and `downcast_ref` recovers them.

use anyhow::{Context as _, Result, bail};
use leasehold::{Guard, Locker, Loss, with_lock};
use leasehold_memory::MemoryBackend;

#[with_lock(locker = locker, key = "import:{file}", wait = "0s", keep_alive)]
async fn import(locker: &Locker, file: &str) -> Result<usize> {
    if file.is_empty() {
        bail!("no file");
    }
    let lines: usize = file.parse().context("not a number of lines")?;
    Ok(lines)
}

async fn write_while_locked(guard: &Guard) -> Result<(), Loss> {
    tokio::select! {
        biased;
        loss = guard.lost() => Err(loss),
        () = tokio::task::yield_now() => Ok(()),
    }
}

#[tokio::test]
async fn lock_errors_convert_to_anyhow() -> Result<()> {
    let locker = Locker::new(MemoryBackend::new());

    assert_eq!(import(&locker, "12").await?, 12);
    assert_eq!(import(&locker, "").await.unwrap_err().to_string(), "no file");

    let guard = locker.lock("import:12").keep_alive().await.context("the first lock")?;
    let error = import(&locker, "12").await.unwrap_err();
    assert!(error.downcast_ref::<leasehold::Error>().is_some_and(leasehold::Error::is_contended));

    write_while_locked(&guard).await?;
    guard.finish().await?;
    Ok(())
}
