//! A service behind a trait object: its methods can be locked where they are implemented.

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
async fn a_method_of_an_async_trait_can_be_locked() -> Result<()> {
    let bank: Arc<dyn Payments> = Arc::new(Bank { locker: Locker::new(MemoryBackend::new()) });
    let paying = tokio::spawn({
        let bank = Arc::clone(&bank);
        async move { bank.pay(7, 100).await }
    });
    assert!(paying.await.expect("no panic")?.starts_with("100 paid"));
    assert_eq!(bank.pay(7, 0).await?, "nothing to pay");
    Ok(())
}
