//! Application data for the recipes, in memory or in Redis through a connection pool.

use std::{collections::BTreeMap, sync::Mutex};

use bb8_redis::{RedisConnectionManager, bb8::Pool};
use redis::AsyncCommands as _;

use super::{BoxError, locked};

/// How long a recipe's data stays in Redis.
const DATA_TTL_SECS: i64 = 600;

/// Maps row numbers to values.
pub(crate) type Table = BTreeMap<usize, i64>;

/// Named tables. Each read and each write is a separate request.
pub(crate) enum Database {
    Memory(Mutex<BTreeMap<String, Table>>),
    Redis { pool: Pool<RedisConnectionManager>, prefix: String },
}

impl Database {
    pub(super) async fn connect(url: &str, prefix: &str) -> Result<Self, BoxError> {
        let pool = Pool::builder().build(RedisConnectionManager::new(url)?).await?;
        Ok(Self::Redis { pool, prefix: format!("{prefix}:data:") })
    }

    pub(crate) async fn read(&self, table: &str) -> Result<Table, BoxError> {
        match self {
            Self::Memory(tables) => Ok(locked(tables).get(table).cloned().unwrap_or_default()),
            Self::Redis { pool, prefix } => {
                Ok(pool.get().await?.hgetall(format!("{prefix}{table}")).await?)
            }
        }
    }

    pub(crate) async fn write(&self, table: &str, row: usize, value: i64) -> Result<(), BoxError> {
        match self {
            Self::Memory(tables) => {
                locked(tables).entry(table.to_owned()).or_default().insert(row, value);
            }
            Self::Redis { pool, prefix } => {
                let name = format!("{prefix}{table}");
                let mut write = redis::pipe();
                write.atomic().hset(&name, row, value).expire(&name, DATA_TTL_SECS);
                write.exec_async(&mut *pool.get().await?).await?;
            }
        }
        Ok(())
    }
}
