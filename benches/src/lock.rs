//! The interfaces that the compared locks implement.

use std::time::Duration;

use futures::future::BoxFuture;
use leasehold::async_trait;
use serde::{Deserialize, Serialize};

use crate::Outcome;

/// The critical section.
pub(crate) type Work<'a> = BoxFuture<'a, ()>;

/// A client of one design.
#[async_trait]
pub(crate) trait Lock: Send + Sync {
    /// Waits for a key, does the work, and releases the key.
    async fn hold(&self, key: &str, work: Work<'_>) -> Outcome<()>;

    /// Like [`hold`](Self::hold) for an exclusive key, but returns `false` if `wait` elapses first.
    /// An attempt in flight is never cancelled, since that could leave the key locked for its TTL.
    async fn hold_within(&self, _key: &str, _wait: Duration, _work: Work<'_>) -> Outcome<bool> {
        Err("this design does not support timeouts".into())
    }

    /// Waits for a key, and releases it at once.
    async fn acquire_and_release(&self, key: &str) -> Outcome<()> {
        self.hold(key, Box::pin(async {})).await
    }
}

/// How a key is held.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Exclusive,
    /// With one permit of a semaphore that has this limit.
    PermitOf(u32),
}

impl Kind {
    /// The maximum number of concurrent holders of a key.
    pub(crate) const fn holders(self) -> u32 {
        match self {
            Self::Exclusive => 1,
            Self::PermitOf(limit) => limit,
        }
    }
}

/// Acquires and releases a free key.
#[async_trait]
pub(crate) trait Pairs: Send + Sync {
    /// One acquire and one release.
    async fn pair(&self, key: &str) -> Outcome<()>;

    /// Waits for background releases, so that they count for their round.
    async fn settle(&self) -> Outcome<()> {
        Ok(())
    }
}
