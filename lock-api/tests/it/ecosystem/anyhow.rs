//! Errors of all kinds behind one `?`; what the lock said can still be asked for.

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
async fn anyhow_takes_every_error() -> Result<()> {
    let locker = Locker::new(MemoryBackend::new());
    assert_eq!(import(&locker, "12").await?, 12);
    assert_eq!(import(&locker, "").await.unwrap_err().to_string(), "no file");

    let guard = locker.lock("import:12").keep_alive().await.context("the first lock")?;
    let busy = import(&locker, "12").await.unwrap_err();
    assert!(busy.downcast_ref::<leasehold::Error>().is_some_and(leasehold::Error::is_contended));
    write_while_locked(&guard).await?;
    guard.finish().await?;
    Ok(())
}
