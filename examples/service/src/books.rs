//! The shop's data in PostgreSQL, whose fence rejects stale lock holders.

use std::time::Duration;

use anyhow::Result;
use bb8_postgres::{
    PostgresConnectionManager,
    bb8::Pool,
    tokio_postgres::{NoTls, types::ToSql},
};
use leasehold::{Lease, Locker, async_trait};

/// A trait, so that the unit tests need no database.
#[async_trait]
pub(crate) trait Books: Send + Sync {
    async fn is_paid(&self, lease: &Lease, order: i64) -> Result<bool>;
    async fn record_payment(&self, lease: &Lease, order: i64) -> Result<()>;
    async fn ship_paid_orders(&self, lease: &Lease) -> Result<()>;
    async fn write_report(&self, lease: &Lease, period: i64) -> Result<()>;
}

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS payments (order_id bigint NOT NULL, shipped bool NOT NULL DEFAULT false);
    CREATE TABLE IF NOT EXISTS reports (period bigint NOT NULL, payments bigint NOT NULL)";

pub(crate) struct Database(Pool<PostgresConnectionManager<NoTls>>);

impl Database {
    /// Connects, and creates the tables and the fence, one instance at a time.
    pub(crate) async fn open(url: &str, locker: &Locker) -> Result<Self> {
        let manager = PostgresConnectionManager::new(url.parse()?, NoTls);
        let pool = Pool::builder().build(manager).await?;

        // Connects before locking, so that an instance with a wrong URL blocks no others. Unlike
        // `get`, this fails immediately and reports the cause.
        let connection = pool.dedicated_connection().await?;
        let migrate = async |_| {
            connection.batch_execute(leasehold_postgres::FENCE_SQL).await?;
            anyhow::Ok(connection.batch_execute(TABLES).await?)
        };

        // The wait outlasts a slow migration, and the lease of an instance that crashed in one.
        let lock = locker.lock("migration").wait(Duration::from_secs(300));
        lock.with(migrate).await??;
        Ok(Self(pool))
    }

    /// Runs a statement behind the fence, and returns the number of its rows.
    async fn fenced(
        &self,
        lease: &Lease,
        sql: &str,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<u64> {
        let name = lease.fence_name();
        let token = i64::try_from(lease.token())?;

        let mut connection = self.0.get().await?;
        let transaction = connection.transaction().await?;
        transaction.execute("SELECT leasehold.fence($1, $2)", &[&name, &token]).await?;
        let rows = transaction.execute(sql, values).await?;

        // Commit even after a read, since a rollback would make the database forget the token.
        transaction.commit().await?;
        Ok(rows)
    }
}

#[async_trait]
impl Books for Database {
    async fn is_paid(&self, lease: &Lease, order: i64) -> Result<bool> {
        Ok(self.fenced(lease, "SELECT FROM payments WHERE order_id = $1", &[&order]).await? > 0)
    }

    async fn record_payment(&self, lease: &Lease, order: i64) -> Result<()> {
        self.fenced(lease, "INSERT INTO payments VALUES ($1)", &[&order]).await.map(drop)
    }

    async fn ship_paid_orders(&self, lease: &Lease) -> Result<()> {
        self.fenced(lease, "UPDATE payments SET shipped = true WHERE NOT shipped", &[])
            .await
            .map(drop)
    }

    async fn write_report(&self, lease: &Lease, period: i64) -> Result<()> {
        let report = "INSERT INTO reports SELECT $1, count(*) FROM payments";
        self.fenced(lease, report, &[&period]).await.map(drop)
    }
}
