//! A lock without a library: `SET NX PX`, then compare and delete. It has no token and no queue.

use std::time::Duration;

use leasehold::Runtime;
use redis::{Script, aio::MultiplexedConnection};

use crate::{Outcome, measure};

/// The default of Leasehold, which the others get too.
pub(crate) const TTL: Duration = Duration::from_secs(30);

const DELETE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

/// One connection of the `redis` crate.
pub(crate) struct Bare {
    connection: MultiplexedConnection,
    release: String,
    runtime: Runtime,
}

impl Bare {
    pub(crate) async fn connect(url: &str) -> Outcome<Self> {
        Self::releasing_by(DELETE, url).await
    }

    /// The same, with the socket on a thread of its own, which lasts as long as the process.
    pub(crate) async fn on_another_thread(url: &str) -> Outcome<Self> {
        let url = url.to_owned();
        let executor = measure::one_thread()?;
        let connecting = executor.spawn(async move { Self::connect(&url).await });
        std::thread::spawn(move || executor.block_on(std::future::pending::<()>()));
        connecting.await?
    }

    /// The script gets the key and the id, and answers 1 if it has deleted the key.
    pub(crate) async fn releasing_by(script: &str, url: &str) -> Outcome<Self> {
        let mut connection = measure::connect(url).await?;
        let release = Script::new(script).load_async(&mut connection).await?;
        Ok(Self { connection, release, runtime: Runtime::tokio() })
    }

    /// The id of the lease, if the key was free.
    pub(crate) async fn take(&self, key: &str) -> Outcome<Option<String>> {
        let id = self.runtime.lease_id().expose_hex();
        let mut set = redis::cmd("SET");
        set.arg(key).arg(&id).arg("NX").arg("PX").arg(TTL.as_secs() * 1_000);
        Ok(set.query_async::<bool>(&mut self.connection.clone()).await?.then_some(id))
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
