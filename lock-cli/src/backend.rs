//! The two kinds of servers, behind one pair of types.

use std::{sync::Arc, time::Duration};

use leasehold::{Config, Error, LockBackend, Locker};
use leasehold_postgres::{PostgresBackend, PostgresConfig};
use leasehold_redis::{RedisBackend, RedisConfig};

/// The settings of a connection.
#[derive(Clone, Debug)]
pub(crate) enum Settings {
    Redis(Box<RedisConfig>),
    Postgres(Box<PostgresConfig>),
}

impl Settings {
    pub(crate) async fn connect(&self) -> Result<Backend, Error> {
        Ok(match self.clone() {
            Self::Redis(config) => Backend::Redis(config.connect().await?),
            Self::Postgres(config) => Backend::Postgres(config.connect().await?),
        })
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Backend {
    Redis(RedisBackend),
    Postgres(PostgresBackend),
}

impl Backend {
    pub(crate) fn locker(&self, config: Config) -> Locker {
        let backend: Arc<dyn LockBackend> = match self.clone() {
            Self::Redis(backend) => Arc::new(backend),
            Self::Postgres(backend) => Arc::new(backend),
        };
        Locker::from_arc(backend, config)
    }

    /// Checks the server's health, and says for how much longer it grants no new locks.
    pub(crate) async fn quarantine(&self) -> Result<Duration, Error> {
        Ok(match self {
            Self::Redis(backend) => backend.health().await?.quarantine,
            Self::Postgres(backend) => backend.health().await?.quarantine,
        })
    }
}
