//! async-trait: `#[with_lock]` goes on the implementation of a trait's method.

use std::sync::Arc;

use async_trait::async_trait;
use leasehold::{Locker, Result, with_lock};
use leasehold_memory::MemoryBackend;

#[async_trait]
trait Payments: Send + Sync {
    async fn pay(&self, order: u64, cents: u32) -> Result<String>;
}

struct Bank {
    locker: Locker,
}

#[async_trait]
impl Payments for Bank {
    #[with_lock(locker = self.locker, key = "payment:{order}", keep_alive, lease = lease)]
    async fn pay(&self, order: u64, cents: u32) -> Result<String> {
        if cents == 0 {
            return Ok("nothing to pay".to_owned());
        }
        Ok(format!("{cents} paid under token {}", lease.token()))
    }
}

#[tokio::test]
async fn with_lock_works_on_async_trait_methods() -> Result<()> {
    let bank: Arc<dyn Payments> = Arc::new(Bank { locker: Locker::new(MemoryBackend::new()) });

    let payment = tokio::spawn({
        let bank = Arc::clone(&bank);
        async move { bank.pay(7, 100).await }
    });
    assert!(payment.await.expect("no panic")?.starts_with("100 paid"));

    assert_eq!(bank.pay(7, 0).await?, "nothing to pay");
    Ok(())
}
