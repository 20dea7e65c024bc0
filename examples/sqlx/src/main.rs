//! Calls `leasehold.fence` in sqlx transactions, with locks on Redis and data in PostgreSQL. A
//! stale holder can't overwrite the next holder's data.
//!
//! `cargo run -p leasehold-sqlx-example -- REDIS_URL POSTGRES_URL`
#![allow(clippy::print_stdout, reason = "an example for people")]

#[cfg(test)]
mod simulated;

use std::env;

use leasehold::{Lease, Locker};
use leasehold_redis::RedisBackend;
use sqlx::PgPool;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// In your project, a copy of this file is a migration.
const FENCE: &str = include_str!("../../../lock-postgres/sql/fence.sql");

const ACCOUNTS: &str = "
    CREATE TABLE IF NOT EXISTS example_accounts (id bigint PRIMARY KEY, balance bigint NOT NULL);
    INSERT INTO example_accounts VALUES (1, 100) ON CONFLICT (id) DO UPDATE SET balance = 100";

async fn balance(pool: &PgPool, lease: &Lease) -> Result<i64, Error> {
    let mut transaction = begin_fenced(pool, lease).await?;
    let read = sqlx::query_scalar("SELECT balance FROM example_accounts WHERE id = 1");
    let balance = read.fetch_one(&mut *transaction).await?;

    // Commit even after a read, since a rollback would make the database forget the token.
    transaction.commit().await?;
    Ok(balance)
}

async fn set_balance(pool: &PgPool, lease: &Lease, balance: i64) -> Result<(), Error> {
    let mut transaction = begin_fenced(pool, lease).await?;
    let write = sqlx::query("UPDATE example_accounts SET balance = $1 WHERE id = 1");
    write.bind(balance).execute(&mut *transaction).await?;
    Ok(transaction.commit().await?)
}

/// Begins a transaction whose first statement is the fence.
async fn begin_fenced(pool: &PgPool, lease: &Lease) -> Result<sqlx::PgTransaction<'static>, Error> {
    let name = lease.fence_name();
    let token = i64::try_from(lease.token().get())?;

    let mut transaction = pool.begin().await?;
    let fence = sqlx::query("SELECT leasehold.fence($1, $2)").bind(name).bind(token);
    fence.execute(&mut *transaction).await?;
    Ok(transaction)
}

/// Whether the fence rejected the token because it has seen a newer one.
fn is_stale(error: &Error) -> bool {
    let cause = error.downcast_ref::<sqlx::Error>().and_then(sqlx::Error::as_database_error);
    cause.and_then(|cause| cause.code()).is_some_and(|code| code == "LH001")
}

/// Two holders withdraw 30 and 50 from 100, and the first one is paused. Returns the balance.
async fn withdraw_twice(redis: &str, postgres: &str) -> Result<i64, Error> {
    let locker = Locker::new(RedisBackend::connect(redis).await?);
    let pool = PgPool::connect(postgres).await?;
    sqlx::raw_sql(FENCE).execute(&pool).await?;
    sqlx::raw_sql(ACCOUNTS).execute(&pool).await?;

    // The first holder reads, and then loses its lock. This is what a long pause does to a process.
    let first = locker.lock("account:1").await?;
    let paused = first.lease().clone();
    let seen_by_first = balance(&pool, &first).await?;
    drop(first);

    let second = locker.lock("account:1").await?;
    let seen_by_second = balance(&pool, &second).await?;

    // The first holder wakes up, and writes as if it still had the lock.
    match set_balance(&pool, &paused, seen_by_first - 30).await {
        Err(error) if is_stale(&error) => println!("the first holder is refused: {error}"),
        Err(error) => return Err(error),
        Ok(()) => return Err("the first holder has written after its lease".into()),
    }

    // Nothing may fail after this commit, or the caller might withdraw again.
    let left = seen_by_second - 50;
    set_balance(&pool, &second, left).await?;
    Ok(left)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let (Some(redis), Some(postgres)) = (env::args().nth(1), env::args().nth(2)) else {
        return Err("usage: fenced_sqlx REDIS_URL POSTGRES_URL".into());
    };
    println!("the balance is {}", withdraw_twice(&redis, &postgres).await?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use leasehold_test_servers::{PostgresServer, RedisServer};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn only_the_second_withdrawal_is_made() {
        let redis = RedisServer::start();
        let postgres = PostgresServer::start();

        assert_eq!(super::withdraw_twice(&redis.url(), &postgres.url()).await.unwrap(), 50);
        assert_eq!(postgres.sql("SELECT balance FROM example_accounts"), "50");
    }
}
