//! A fenced key-value store on Redis.

use std::pin::pin;

use async_trait::async_trait;
use leasehold::{
    Error, FencingToken, LockKey, Result,
    fenced::{Fence, FencedAccess, FencedStore, StaleFence, checked_name},
};
use redis::Value;

use crate::{
    backend::RedisBackend,
    config::RedisConfig,
    error::unexpected_reply,
    node::RetryPolicy,
    scripts::{Op, constants},
};

/// A [`FencedStore`] on Redis, which checks the fencing token atomically with each access.
///
/// The store can be on a different server from the locks. Values don't expire, and a removed value
/// keeps its fence.
///
/// The store rejects tokens that are more than an hour ahead of its clock, so that one bad token
/// can't lock everyone out. Run NTP on both servers. If the lock server's clock was more than an
/// hour ahead, keys that were locked at that time have no access until the store's clock catches
/// up, even after you correct it.
///
/// ```no_run
/// # async fn example() -> leasehold::Result<()> {
/// use leasehold::{Locker, fenced::FencedStore};
/// use leasehold_redis::{FencedRedis, RedisBackend, RedisConfig};
///
/// let locker = Locker::new(RedisBackend::connect("redis://locks/").await?);
/// let stock = FencedRedis::connect(RedisConfig::new("redis://data/").prefix("shop")).await?;
///
/// let guard = locker.lock("apples").await?;
/// let left = stock.read("apples", guard.fence()).await?.or_lost()?;
/// stock.write("apples", guard.fence(), b"41").await?.or_lost()?;
///
/// // The write is valid even if the lease has ended since, so don't fail with `finish`.
/// drop(guard);
/// # let _ = left;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct FencedRedis {
    redis: RedisBackend,
}

impl FencedRedis {
    /// Connects to a server, given a URL or a [`RedisConfig`].
    ///
    /// Each value is stored as a hash at `<prefix>:{<name>}:fenced`, or at
    /// `<prefix>:[<name>]:fenced` if the prefix is a hash tag.
    ///
    /// # Errors
    /// See [`RedisBackend::connect`].
    pub async fn connect(server: impl Into<RedisConfig>) -> Result<Self> {
        Ok(Self { redis: server.into().for_fenced_values().connect().await? })
    }

    /// Connects in the background, like [`RedisConfig::connect_lazy`].
    ///
    /// # Errors
    /// See [`RedisConfig::validate`].
    pub fn connect_lazy(server: impl Into<RedisConfig>) -> Result<Self> {
        Ok(Self { redis: server.into().for_fenced_values().connect_lazy()? })
    }

    /// Runs `fenced.lua`. The operation is `ACCESS_READ`, `ACCESS_WRITE` or `ACCESS_DELETE`.
    async fn access(
        &self,
        name: &str,
        fence: Fence,
        operation: &'static str,
        value: &[u8],
    ) -> Result<FencedAccess<Option<Vec<u8>>>> {
        let whole_name = checked_name(name)?.to_owned();
        let name = name_as_key(name)?;
        let token = fence.token.to_string();
        let owner = fence.owner.expose_hex();
        let shared = if fence.shared { constants::ACCESS_SHARED } else { "" }.as_bytes();
        // A write is never retried, since a delayed duplicate could undo a newer write.
        let retry_policy = if operation == constants::ACCESS_READ {
            RetryPolicy::UntilTimeout
        } else {
            RetryPolicy::Never
        };
        let key = name.clone();
        let value = value.to_vec();

        let accessing = self.redis.run(|core| async move {
            let args = &[token.as_bytes(), owner.as_bytes(), operation.as_bytes(), &value, shared];
            let record = &[format!("{}:fenced", core.keyspace.record(&whole_name))];
            let calling = core.nodes.call(&key, &record[0], retry_policy, |link| async move {
                let accessing = pin!(async { link.queue().script(Op::Fenced, record, args).await });
                read(&link.run_if_fit(link.runtime().now(), accessing).await?, fence)
            });
            calling.await
        });

        let access = accessing.await.map(|access| access.value);
        access.map_err(|error| error.with_operation("fenced access").with_key(&name))
    }
}

/// The name of a value as a key, for errors and to choose a connection. Control characters are
/// escaped, since a key can't have them.
fn name_as_key(name: &str) -> Result<LockKey> {
    let escaped = || name.escape_default().take(LockKey::MAX_LEN).collect::<String>();
    LockKey::new(name).or_else(|_| LockKey::new(escaped()))
}

fn read(value: &Value, fence: Fence) -> Result<FencedAccess<Option<Vec<u8>>>> {
    let shape = redis::from_redis_value_ref::<(u8, Option<Vec<u8>>)>(value);
    let (code, rest) = shape.map_err(|_other| unexpected_reply(value))?;
    let newest = || FencingToken::new(std::str::from_utf8(rest.as_deref()?).ok()?.parse().ok()?);

    match code {
        constants::FENCED_STALE => {
            let newest = newest().ok_or_else(|| unexpected_reply(value))?;
            Ok(FencedAccess::Stale(StaleFence { shown: fence.token, newest }))
        }
        constants::FENCED_DONE => Ok(FencedAccess::Done(rest)),
        constants::FENCED_FUTURE_TOKEN => {
            let bound = "at most an hour ahead of the server's clock";
            Err(Error::invalid("fence", fence.token, bound))
        }
        _ => Err(unexpected_reply(value)),
    }
}

#[async_trait]
impl FencedStore for FencedRedis {
    async fn read(&self, name: &str, fence: Fence) -> Result<FencedAccess<Option<Vec<u8>>>> {
        self.access(name, fence, constants::ACCESS_READ, b"").await
    }

    async fn write(&self, name: &str, fence: Fence, value: &[u8]) -> Result<FencedAccess<()>> {
        Ok(done(&self.access(name, fence.for_writing()?, constants::ACCESS_WRITE, value).await?))
    }

    async fn remove(&self, name: &str, fence: Fence) -> Result<FencedAccess<()>> {
        Ok(done(&self.access(name, fence.for_writing()?, constants::ACCESS_DELETE, b"").await?))
    }
}

fn done<T>(access: &FencedAccess<T>) -> FencedAccess<()> {
    match access {
        FencedAccess::Done(_) => FencedAccess::Done(()),
        FencedAccess::Stale(stale) => FencedAccess::Stale(*stale),
    }
}
