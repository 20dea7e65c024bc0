//! Tests `#[with_lock]` on functions that a `macro_rules!` macro generates.
#![cfg(feature = "macros")]

use leasehold::{Locker, Result, with_lock};
use leasehold_memory::MemoryBackend;

macro_rules! job {
    ($name:ident, $key:literal, $skips:ident) => {
        #[with_lock(locker = locker, key = $key, on_contention = $skips)]
        async fn $name(locker: &Locker, id: u64) -> Result<Option<bool>> {
            Ok(Some(locker.is_locked(format!("payment:{id}")).await?))
        }
    };
}

job!(pay, "payment:{id}", skip);

#[with_lock(locker = locker, key = ("refund:{id}"))]
async fn refund(locker: &Locker, id: u64) -> Result<bool> {
    locker.is_locked(format!("refund:{id}")).await
}

#[tokio::test]
async fn forwarded_or_parenthesized_key_template_is_interpolated() -> Result<()> {
    let locker = Locker::new(MemoryBackend::new());
    assert_eq!(pay(&locker, 7).await?, Some(true));
    assert!(refund(&locker, 7).await?);
    Ok(())
}
