//! Wraps the Redis and PostgreSQL backends, and their settings, in one enum each.

use std::sync::Arc;

use leasehold::{Config, Error, LockBackend, Locker};
use leasehold_postgres::{PostgresBackend, PostgresConfig};
use leasehold_redis::{
    __internal::{for_queries, for_the_command},
    RedisBackend, RedisConfig,
};

use crate::address::Kind;

/// The settings of a connection.
#[derive(Clone, Debug)]
pub(crate) enum Settings {
    Redis(Box<RedisConfig>),
    Postgres(Box<PostgresConfig>),
}

impl Settings {
    pub(crate) const fn kind(&self) -> Kind {
        match self {
            Self::Redis(_) => Kind::Redis,
            Self::Postgres(_) => Kind::Postgres,
        }
    }

    /// Connects without installing the schema or ending a quarantine. Returns `None` if a
    /// PostgreSQL database lacks the schema, in which case nothing is locked.
    pub(crate) async fn connect_for_queries(&self) -> Result<Option<Backend>, Error> {
        let config = match self.clone() {
            Self::Redis(config) => {
                return Ok(Some(Backend::Redis(for_queries(*config).connect().await?)));
            }
            Self::Postgres(config) => config,
        };
        match config.without_install().connect().await {
            Ok(backend) => Ok(Some(Backend::Postgres(backend))),
            Err(error) if is_not_installed(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn connect(&self) -> Result<Backend, Error> {
        Ok(match self.clone() {
            Self::Redis(config) => Backend::Redis(for_the_command(*config).connect().await?),
            Self::Postgres(config) => Backend::Postgres(config.connect().await?),
        })
    }
}

fn is_not_installed(error: &Error) -> bool {
    error.code() == Some("PREFLIGHT schema") && error.to_string().contains("is not installed")
}

#[derive(Clone, Debug)]
pub(crate) enum Backend {
    Redis(RedisBackend),
    Postgres(PostgresBackend),
}

impl Backend {
    pub(crate) fn locker(&self, config: Config) -> Locker {
        Locker::from_arc(self.shared(), config)
    }

    pub(crate) fn shared(&self) -> Arc<dyn LockBackend> {
        match self.clone() {
            Self::Redis(backend) => Arc::new(backend),
            Self::Postgres(backend) => Arc::new(backend),
        }
    }
}
