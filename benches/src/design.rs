//! The ways to take a lock that worker processes compare.

use std::{fmt, sync::Arc, time::Duration};

use leasehold::{Config, Locker, async_trait};
use leasehold_redis::RedisBackend;
use serde::{Deserialize, Serialize};

use crate::{Outcome, bare::Bare, measure, pubsub::PubSub};

/// Waits for a key, and gives it back at once.
#[async_trait]
pub(crate) trait Turns: Send + Sync {
    /// Returns when it was granted, by [`measure::now_ns`].
    async fn turn(&self, key: &str) -> Outcome<u64>;

    /// Takes a free key, and gives it back after this time.
    async fn hold(&self, _key: &str, _time: Duration) -> Outcome<()> {
        Err("this design is not measured with work".into())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Design {
    Leasehold,
    /// It can't wait, and so takes only free keys.
    Bare,
    /// The same with its socket on another thread, as that of Leasehold is.
    Hop,
    /// Leasehold with a ttl that no manifest covers in advance.
    LongTtl,
    PubSub,
    #[cfg(feature = "peers")]
    Rslock,
}

impl Design {
    /// The other crates that were built in.
    pub(crate) const PEERS: &[Self] = &[
        #[cfg(feature = "peers")]
        Self::Rslock,
    ];

    /// With its default settings.
    pub(crate) async fn connect(self, url: &str) -> Outcome<Arc<dyn Turns>> {
        Ok(match self {
            Self::Leasehold => Arc::new(Locker::new(RedisBackend::connect(url).await?)),
            Self::Bare => Arc::new(Bare::connect(url).await?),
            Self::Hop => Arc::new(Bare::on_another_thread(url).await?),
            Self::LongTtl => {
                let config = Config::builder().ttl(Duration::from_secs(120)).build()?;
                Arc::new(Locker::with_config(RedisBackend::connect(url).await?, config))
            }
            Self::PubSub => Arc::new(PubSub::connect(url).await?),
            #[cfg(feature = "peers")]
            Self::Rslock => Arc::new(crate::peers::rslock(url)),
        })
    }
}

impl fmt::Display for Design {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leasehold => "Leasehold",
            Self::Bare => "bare",
            Self::Hop => "bare on another thread",
            Self::LongTtl => "Leasehold, ttl 2 min",
            Self::PubSub => "bare with pub/sub",
            #[cfg(feature = "peers")]
            Self::Rslock => "rslock",
        })
    }
}

#[async_trait]
impl Turns for Locker {
    async fn turn(&self, key: &str) -> Outcome<u64> {
        let guard = self.acquire(key).await?;
        let granted = measure::now_ns();
        guard.finish().await?;
        Ok(granted)
    }

    async fn hold(&self, key: &str, time: Duration) -> Outcome<()> {
        Ok(self.lock(key).keep_alive().with(|_lease| tokio::time::sleep(time)).await?)
    }
}

#[async_trait]
impl Turns for Bare {
    async fn turn(&self, key: &str) -> Outcome<u64> {
        let id = self.take(key).await?.ok_or("a key was not free")?;
        let granted = measure::now_ns();
        self.release(key, &id).await.map(|()| granted)
    }

    async fn hold(&self, key: &str, time: Duration) -> Outcome<()> {
        let id = self.take(key).await?.ok_or("a key was not free")?;
        tokio::time::sleep(time).await;
        self.release(key, &id).await
    }
}
