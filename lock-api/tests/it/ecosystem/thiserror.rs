//! thiserror: `#[with_lock]` works with any error type that has a `#[from] leasehold::Error`.

use leasehold::{Locker, Loss, with_lock};
use leasehold_memory::MemoryBackend;
use thiserror::Error;

#[derive(Debug, Error)]
enum PayError {
    #[error("the card was declined")]
    Declined,
    /// Includes `LeaseLost`, after which the payment may have been made.
    #[error("the payment's lock failed")]
    Lock(#[from] leasehold::Error),
    #[error("the lock was lost on the way")]
    Lost(#[from] Loss),
}

#[with_lock(locker = locker, key = "payment:{order}", wait = "0s", keep_alive, lease = lease)]
async fn pay(locker: &Locker, order: u64, cents: u32) -> Result<u32, PayError> {
    if cents > 10_000 {
        return Err(PayError::Declined);
    }
    if let Some(loss) = lease.loss() {
        Err(loss)?;
    }
    Ok(cents)
}

#[tokio::test]
async fn with_lock_converts_errors_with_from() -> Result<(), PayError> {
    let locker = Locker::new(MemoryBackend::new());

    assert_eq!(pay(&locker, 7, 100).await?, 100);
    assert!(matches!(pay(&locker, 7, 20_000).await, Err(PayError::Declined)));

    let _other_holder = locker.acquire("payment:7").await?;
    assert!(
        matches!(pay(&locker, 7, 100).await, Err(PayError::Lock(error)) if error.is_contended())
    );
    Ok(())
}
