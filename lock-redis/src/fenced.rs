//! [`FencedRedis`], a key-value store that rejects stale holders. Each access is one call of
//! `scripts/fenced.lua`.

use std::{pin::pin, sync::Arc};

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
    node::{Link, RetryPolicy},
    ops::Core,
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

    /// Performs one access. Unless the fence is stale, the result has the previously stored value.
    async fn access(&self, name: &str, fence: Fence, access: Access<'_>) -> Result<AccessResult> {
        let whole_name = checked_name(name)?.to_owned();
        let key = name_as_key(name)?;
        // A write is never retried, since a delayed duplicate could undo a newer write.
        let (operation, value, retry_policy) = match access {
            Access::Read => (constants::ACCESS_READ, Vec::new(), RetryPolicy::UntilTimeout),
            Access::Write(value) => (constants::ACCESS_WRITE, value.to_vec(), RetryPolicy::Never),
            Access::Delete => (constants::ACCESS_DELETE, Vec::new(), RetryPolicy::Never),
        };

        let call =
            FencedCall { whole_name, key: key.clone(), fence, operation, value, retry_policy };
        let result = self.redis.run(|core| call.run(core)).await;
        result.map_err(|error| error.with_operation("fenced access").with_key(&key))
    }
}

#[derive(Clone, Copy)]
enum Access<'a> {
    Read,
    Write(&'a [u8]),
    Delete,
}

/// The outcome of an access, with the stored value if there was one.
type AccessResult = FencedAccess<Option<Vec<u8>>>;

/// One access. It owns its data, because it runs on the backend's thread.
struct FencedCall {
    /// The name of the value, from which its Redis key is derived.
    whole_name: String,
    /// The same name, escaped and shortened if necessary. It only selects the connection.
    key: LockKey,
    fence: Fence,
    /// The script's word for the kind of access.
    operation: &'static str,
    /// The value to write, which other operations ignore.
    value: Vec<u8>,
    retry_policy: RetryPolicy,
}

impl FencedCall {
    async fn run(self, core: Arc<Core>) -> Result<AccessResult> {
        let token = self.fence.token.to_string();
        let owner = self.fence.owner.expose_hex();
        let shared = if self.fence.shared { constants::ACCESS_SHARED } else { "" };
        let args = &[
            token.as_bytes(),
            owner.as_bytes(),
            self.operation.as_bytes(),
            &self.value,
            shared.as_bytes(),
        ];
        let records = &[format!("{}:fenced", core.keyspace.record(&self.whole_name))];

        let attempt = |link| access_on(link, records, args, self.fence);
        Ok(core.nodes.call(&self.key, &records[0], self.retry_policy, attempt).await?.value)
    }
}

/// Calls `fenced.lua` once on this connection.
async fn access_on(
    link: Link,
    records: &[String],
    args: &[&[u8]],
    fence: Fence,
) -> Result<AccessResult> {
    let script = pin!(async { link.queue().script(Op::Fenced, records, args).await });
    // Fails if the server's settings let it evict the stored fence.
    let reply = link.run_if_fit(link.runtime().now(), script).await?;
    parse_reply(&reply, fence)
}

/// The name of a value as a key, for errors and to choose a connection. Control characters are
/// escaped, since a key can't have them.
fn name_as_key(name: &str) -> Result<LockKey> {
    let escaped = || name.escape_default().take(LockKey::MAX_LEN).collect::<String>();
    LockKey::new(name).or_else(|_| LockKey::new(escaped()))
}

/// Parses the reply, which is a code and a payload that depends on it.
fn parse_reply(reply: &Value, fence: Fence) -> Result<AccessResult> {
    let (code, payload): (u8, Option<Vec<u8>>) =
        redis::from_redis_value_ref(reply).map_err(|_other| unexpected_reply(reply))?;

    match code {
        constants::FENCED_STALE => {
            let newest = payload.as_deref().and_then(parse_token);
            let newest = newest.ok_or_else(|| unexpected_reply(reply))?;
            Ok(FencedAccess::Stale(StaleFence { shown: fence.token, newest }))
        }
        constants::FENCED_DONE => Ok(FencedAccess::Done(payload)),
        constants::FENCED_FUTURE_TOKEN => {
            let bound = "at most an hour ahead of the server's clock";
            Err(Error::invalid("fence", fence.token, bound))
        }
        _ => Err(unexpected_reply(reply)),
    }
}

fn parse_token(digits: &[u8]) -> Option<FencingToken> {
    FencingToken::new(str::from_utf8(digits).ok()?.parse().ok()?)
}

#[async_trait]
impl FencedStore for FencedRedis {
    async fn read(&self, name: &str, fence: Fence) -> Result<FencedAccess<Option<Vec<u8>>>> {
        self.access(name, fence, Access::Read).await
    }

    async fn write(&self, name: &str, fence: Fence, value: &[u8]) -> Result<FencedAccess<()>> {
        let result = self.access(name, fence.for_writing()?, Access::Write(value)).await?;
        Ok(without_value(&result))
    }

    async fn remove(&self, name: &str, fence: Fence) -> Result<FencedAccess<()>> {
        let result = self.access(name, fence.for_writing()?, Access::Delete).await?;
        Ok(without_value(&result))
    }
}

fn without_value(result: &AccessResult) -> FencedAccess<()> {
    match result {
        FencedAccess::Done(_) => FencedAccess::Done(()),
        FencedAccess::Stale(stale) => FencedAccess::Stale(*stale),
    }
}
