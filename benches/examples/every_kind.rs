//! A program that uses every kind of lock and every backend. It is never run: `.ci/generated_code`
//! measures the code that the compiler generates for it.

use std::time::Duration;

use leasehold::{Locker, Result, with_lock, wrap::QuorumBackend};
use leasehold_memory::MemoryBackend;
use leasehold_postgres::PostgresBackend;
use leasehold_redis::{FencedRedis, PlainRedis, RedisBackend};

const TIME: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> Result<()> {
    for locker in lockers(std::env::args().nth(1).unwrap_or_default().leak()).await? {
        one_key(&locker).await?;
        several_keys(&locker).await?;
        in_a_scope(&locker).await?;
        election(&locker).await?;
        locker.job("a", TIME).run(async |_, _| Result::<()>::Ok(())).await?;
        administration(&locker).await?;
    }
    Ok(())
}

async fn lockers(url: &'static str) -> Result<[Locker; 5]> {
    let redis = RedisBackend::builder(url).connect().await?;
    redis.health().await?;
    let _findings = redis.preflight().await?;
    FencedRedis::connect(url).await?;
    let postgres = PostgresBackend::connect(url).await?;
    postgres.health().await?;
    Ok([
        Locker::new(redis),
        Locker::new(postgres),
        Locker::new(PlainRedis::connect(url).await?),
        Locker::new(QuorumBackend::connect([move || RedisBackend::connect(url); 3]).await?),
        Locker::new(MemoryBackend::new()),
    ])
}

#[with_lock(locker = locker, key = "outer")]
async fn one_key(locker: &Locker) -> Result<()> {
    let handover = locker.lock("a").await?.detach().await?;
    let mut guard = locker.resume(handover).await?;
    guard.extend(TIME).await?.or_lost()?;
    guard.downgrade().await?.or_lost()?;
    guard.finish().await?;

    let semaphore = locker.semaphore("b", 4);
    if let Some(mut permits) = semaphore.permits(semaphore.available().await?).try_acquire().await?
    {
        permits.keep_permits(1).await?.or_lost()?;
        permits.release().await?.or_lost()?;
    }
    Ok(())
}

async fn several_keys(locker: &Locker) -> Result<()> {
    let mut guards = locker.lock_all(["a", "b"]).await?;
    guards.extend(TIME).await?.or_lost()?;
    guards.downgrade().await?.or_lost()?;
    guards.finish().await?;
    locker.lock_all(["a", "b"]).with(async |leases| leases.tokens().count()).await.map(drop)
}

async fn in_a_scope(locker: &Locker) -> Result<()> {
    let scope = locker.reentrant();
    let mut guard = scope.lock("a").await?;
    scope.with("a", async |_| ()).await?;
    guard.downgrade().await?.or_lost()?;
    guard.finish().await?;
    scope.lock_all(["a", "b"]).await?.release().await?.or_lost()
}

async fn election(locker: &Locker) -> Result<()> {
    let election = locker.election("a");
    election.campaign().await?.finish().await?;
    election.claim().await?;
    election.observe().next().await?;
    election.resign_ownership().await?;
    election.run(async |_| ()).await
}

async fn administration(locker: &Locker) -> Result<()> {
    locker.health().await?;
    locker.list("").await?;
    locker.inspect("a").await?;
    locker.revoke("a").await?;
    let _report = locker.shutdown(TIME).await;
    Ok(())
}
