//! A connection pool for listings and cleanup, whose large replies must not delay a lock.
//!
//! Each `Node` has one. It is a `bb8` pool, with the [`Connector`] as its manager.

use std::time::Duration;

use bb8::{ManageConnection, Pool, PooledConnection, RunError};
use leasehold::{Error, Result};

use super::{
    connector::{Connector, Dialing},
    link::Link,
};
use crate::error::unavailable;

/// The size of the pool.
const MAX_CONNECTIONS: u32 = 4;
/// The time after which an unused connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay after the first failed connection attempt. It doubles with each further one.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(400);

/// Creates an empty pool, which connects on demand.
pub(super) fn new(connector: &Connector) -> Pool<Connector> {
    Pool::builder()
        .max_size(MAX_CONNECTIONS)
        .idle_timeout(Some(IDLE_TIMEOUT))
        .max_lifetime(None)
        .connection_timeout(connector.connection_timeout())
        .retry_connection(false)
        .build_unchecked(connector.clone())
}

/// Takes a connection from the pool.
pub(super) async fn get<'a>(
    pool: &'a Pool<Connector>,
    connector: &Connector,
) -> Result<PooledConnection<'a, Connector>> {
    if let Ok(connection) = pool.get().await {
        return Ok(connection);
    }

    // The pool hides the cause of its failure, so connect once more to get the error. If that
    // succeeds, the server is only slow, and the pool adopts the connection unless it is full.
    let link = connector.connect(Dialing::Once).await?;
    drop(pool.add(link));
    pool.get().await.map_err(|error| match error {
        RunError::User(error) => error,
        RunError::TimedOut => unavailable("all connections for work beside the locks are in use"),
    })
}

impl ManageConnection for Connector {
    type Connection = Link;
    type Error = Error;

    /// Retries until the connection timeout. The pool's own retries would use the system clock
    /// instead of the runtime's.
    async fn connect(&self) -> Result<Link> {
        let runtime = self.runtime();
        let timeout = self.connection_timeout();
        let start = runtime.now();
        let mut delay = INITIAL_RETRY_DELAY;

        loop {
            // This is the inherent method of `Connector`, which makes a single attempt.
            let outcome = Self::connect(self, Dialing::Once).await;
            if outcome.is_ok() || runtime.now().since(start) >= timeout {
                return outcome;
            }

            runtime.sleep(delay.min(timeout / 2)).await;
            delay = delay.saturating_mul(2);
        }
    }

    async fn is_valid(&self, link: &mut Link) -> Result<()> {
        link.command(&redis::cmd("PING")).await.map(drop)
    }

    fn has_broken(&self, link: &mut Link) -> bool {
        link.is_broken()
    }
}
