//! A lock without a library: `SET NX PX`, then compare and delete. It has no token and no queue.

use std::{sync::Arc, time::Duration};

use leasehold::{
    Runtime,
    runtime::{OsEntropy, SeededEntropy},
};
use redis::{Script, aio::MultiplexedConnection};

use crate::{Outcome, lock::Kind, measure};

/// Leasehold's default TTL, which the other designs use too.
pub(crate) const TTL: Duration = Duration::from_secs(30);

/// A semaphore is a sorted set of ids, scored by expiry. The arguments are id, limit and TTL.
const TAKE_PERMIT: &str = "local now = redis.call('TIME')[1] \
redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, now) \
if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[2]) then return 0 end \
return redis.call('ZADD', KEYS[1], now + ARGV[3], ARGV[1])";

/// The baseline lock, on one connection of the `redis` crate.
pub(crate) struct Bare {
    connection: MultiplexedConnection,
    kind: Kind,
    /// The hashes of the scripts.
    take_permit: String,
    release: String,
    runtime: Runtime,
}

impl Bare {
    pub(crate) async fn connect(url: &str) -> Outcome<Self> {
        Self::of_kind(url, Kind::Exclusive, None).await
    }

    /// With a channel, each release publishes its key there.
    pub(crate) async fn of_kind(url: &str, kind: Kind, channel: Option<&str>) -> Outcome<Self> {
        let publish = channel.map(|channel| format!("redis.call('PUBLISH', '{channel}', KEYS[1])"));
        let publish = publish.unwrap_or_default();
        let release = match kind {
            Kind::Exclusive => format!(
                "if redis.call('GET', KEYS[1]) == ARGV[1] then \
                 {publish} return redis.call('DEL', KEYS[1]) end return 0"
            ),
            Kind::PermitOf(_) => format!("{publish} return redis.call('ZREM', KEYS[1], ARGV[1])"),
        };

        let mut connection = measure::connect(url).await?;
        let take_permit = Script::new(TAKE_PERMIT).load_async(&mut connection).await?;
        let release = Script::new(&release).load_async(&mut connection).await?;
        // A system call for each id would slow the baseline down, and flatter Leasehold.
        let runtime =
            Runtime::tokio().with_entropy(Arc::new(SeededEntropy::drawn_from(&OsEntropy)));
        Ok(Self { connection, kind, take_permit, release, runtime })
    }

    /// Connects with the socket on a thread of its own, which lasts as long as the process.
    pub(crate) async fn on_another_thread(url: &str, kind: Kind) -> Outcome<Self> {
        let url = url.to_owned();
        let executor = measure::one_thread()?;
        let connecting = executor.spawn(async move { Self::of_kind(&url, kind, None).await });
        std::thread::spawn(move || executor.block_on(std::future::pending::<()>()));
        connecting.await?
    }

    /// Tries to acquire the key once, and returns the lease id if it succeeds.
    pub(crate) async fn take(&self, key: &str) -> Outcome<Option<String>> {
        let id = self.runtime.lease_id().expose_hex();
        let mut take = redis::Cmd::new();
        match self.kind {
            Kind::Exclusive => {
                take.arg("SET").arg(key).arg(&id).arg("NX").arg("PX").arg(TTL.as_secs() * 1_000);
            }
            Kind::PermitOf(limit) => {
                take.arg("EVALSHA").arg(&self.take_permit).arg(1).arg(key);
                take.arg(&id).arg(limit).arg(TTL.as_secs());
            }
        }
        Ok(take.query_async::<bool>(&mut self.connection.clone()).await?.then_some(id))
    }

    pub(crate) async fn release(&self, key: &str, id: &str) -> Outcome<()> {
        let mut delete = redis::cmd("EVALSHA");
        delete.arg(&self.release).arg(1).arg(key).arg(id);
        match delete.query_async(&mut self.connection.clone()).await? {
            1_u64 => Ok(()),
            _ => Err(format!("`{key}` was not ours").into()),
        }
    }
}
