//! Other lock crates, with their default settings except for the TTL.

use std::time::{Duration, Instant};

use distributed_lock_core::traits::{DistributedLock as _, LockHandle as _, LockProvider as _};
use distributed_lock_redis::RedisLockProvider;
use leasehold::async_trait;
use rslock::{LockError, LockManager};

use crate::{
    Outcome,
    bare::TTL,
    lock::{Lock, Pairs, Work},
};

pub(crate) fn rslock(url: &str) -> LockManager {
    LockManager::new(vec![url.to_owned()])
}

#[async_trait]
impl Pairs for LockManager {
    async fn pair(&self, key: &str) -> Outcome<()> {
        self.lock(key, TTL).await?.release().await;
        Ok(())
    }
}

#[async_trait]
impl Lock for LockManager {
    async fn hold(&self, key: &str, work: Work<'_>) -> Outcome<()> {
        let guard = self.acquire(key, TTL).await?;
        work.await;
        guard.release().await;
        Ok(())
    }

    /// The retry loop of `acquire`, with a deadline.
    async fn hold_within(&self, key: &str, wait: Duration, work: Work<'_>) -> Outcome<bool> {
        let deadline = Instant::now() + wait;
        while Instant::now() < deadline {
            match self.lock(key, TTL).await {
                Ok(lock) => {
                    work.await;
                    lock.release().await;
                    return Ok(true);
                }
                Err(LockError::Unavailable) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(false)
    }
}

pub(crate) async fn distributed_lock(url: &str) -> Outcome<RedisLockProvider> {
    let provider = RedisLockProvider::builder().url(url).expiry(TTL).build();
    Ok(provider.await.map_err(|error| error.to_string())?)
}

#[async_trait]
impl Pairs for RedisLockProvider {
    async fn pair(&self, key: &str) -> Outcome<()> {
        let lock = self.create_lock(key);
        let taken = lock.acquire(Some(Duration::from_secs(5))).await;
        let released = taken.map_err(|error| error.to_string())?.release().await;
        Ok(released.map_err(|error| error.to_string())?)
    }
}
