//! Functions that are asynchronous without an `async fn`: written so, or rewritten by an attribute
//! that is expanded first.

use std::{future::Future, pin::Pin, sync::Arc};

use futures::{FutureExt, future::BoxFuture};
use leasehold::{Locker, Result, async_trait, with_lock};
use leasehold_memory::MemoryBackend;

#[async_trait]
trait Ledger: Send + Sync {
    async fn book(&self, account: u64, amounts: Vec<i64>) -> Result<i64>;

    async fn forget(self: Arc<Self>, account: u64) -> Result<usize>;

    /// A default can be locked as well.
    #[with_lock(locker = self.locker(), key = "ledger:{account}", lease = lease)]
    async fn fence(&self, account: u64) -> Result<u64> {
        Ok(lease.token().get())
    }

    fn locker(&self) -> &Locker;
}

struct Book {
    name: &'static str,
    locker: Locker,
}

impl Book {
    fn new() -> Self {
        Self { name: "main", locker: Locker::new(MemoryBackend::new()) }
    }
}

#[async_trait]
impl Ledger for Book {
    #[with_lock(locker = self.locker, key = "{self.name}:{account}", wait = "1s")]
    async fn book(&self, account: u64, amounts: Vec<i64>) -> Result<i64> {
        assert!(self.locker.is_locked(format!("main:{account}")).await?);
        if amounts.is_empty() {
            return Ok(0);
        }
        Ok(amounts.iter().sum())
    }

    #[with_lock(locker = self.locker, key = "{self.name}:{account}")]
    async fn forget(self: Arc<Self>, account: u64) -> Result<usize> {
        assert!(self.locker.is_locked(format!("main:{account}")).await?);
        Ok(Arc::strong_count(&self))
    }

    fn locker(&self) -> &Locker {
        &self.locker
    }
}

#[tokio::test]
async fn methods_of_an_async_trait_can_be_locked() {
    let ledger: Arc<dyn Ledger> = Arc::new(Book::new());
    assert_eq!(ledger.book(7, vec![3, 4]).await.unwrap(), 7);
    assert_eq!(ledger.book(7, Vec::new()).await.unwrap(), 0);
    assert!(ledger.fence(7).await.unwrap() > 0);
    assert!(!ledger.locker().is_locked("main:7").await.unwrap());
    assert_eq!(ledger.forget(7).await.unwrap(), 1);
}

#[expect(clippy::manual_async_fn, reason = "this form is what is tried")]
#[with_lock(locker = locker, key = "sum:{up_to}")]
fn returns_a_future(locker: &Locker, up_to: u64) -> impl Future<Output = Result<u64>> + Send {
    async move {
        let locked = locker.is_locked(format!("sum:{up_to}")).await?;
        Ok(if locked { (0..=up_to).sum() } else { 0 })
    }
}

#[with_lock(locker = locker, key = "boxed:{id}")]
fn returns_a_boxed_one(locker: Locker, id: u64) -> BoxFuture<'static, Result<bool>> {
    async move { locker.is_locked(format!("boxed:{id}")).await }.boxed()
}

/// Each step has its own lock, so that one can begin within another.
#[with_lock(locker = locker, key = "step:{left}")]
fn recursive(locker: &Locker, left: u32) -> Pin<Box<dyn Future<Output = Result<u32>> + Send + '_>> {
    Box::pin(async move {
        if left == 0 {
            return Ok(0);
        }
        Ok(recursive(locker, left - 1).await? + 1)
    })
}

#[tokio::test]
async fn functions_that_end_in_an_async_block_can_be_locked() {
    let locker = Locker::new(MemoryBackend::new());
    assert_eq!(returns_a_future(&locker, 4).await.unwrap(), 10);
    assert!(returns_a_boxed_one(locker.clone(), 1).await.unwrap());
    assert_eq!(recursive(&locker, 50).await.unwrap(), 50);
}
