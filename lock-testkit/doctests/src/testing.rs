//! Follows the advice of `docs/testing.md` for tests that involve a real server.
#![allow(clippy::disallowed_methods, reason = "these tests are a user's code")]

use std::{sync::Arc, time::Duration};

use leasehold::{JobOutcome, Locker};
use leasehold_memory::MemoryBackend;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::{PostgresServer, RedisServer};
use tokio::{sync::mpsc, time::timeout};
use tokio_postgres::NoTls;

const MINUTE: Duration = Duration::from_secs(60);

async fn connect(server: &RedisServer, prefix: &str) -> leasehold::Result<Locker> {
    let config = RedisBackend::builder(server.url()).prefix(prefix).without_quarantine();
    Ok(Locker::new(config.connect().await?))
}

#[tokio::test]
async fn manual_clock_runs_every_period_of_a_job_on_a_database() -> anyhow::Result<()> {
    let database = PostgresServer::start();
    database.sql("CREATE TABLE reports (start timestamptz)");
    let (db, connection) = tokio_postgres::connect(&database.url(), NoTls).await?;
    tokio::spawn(connection);
    let db = Arc::new(db);

    let (server, clock) = MemoryBackend::manual(1);
    let (finish, mut finished) = mpsc::unbounded_channel();
    for _host in 0..3 {
        let job = Locker::new(server.clone()).job("report", MINUTE);
        let db = Arc::clone(&db);
        let finish = finish.clone();
        tokio::spawn(async move {
            job.run(async |_, start| {
                db.execute("INSERT INTO reports SELECT $1 FROM pg_sleep(0.02)", &[&start]).await?;
                anyhow::Ok(finish.send(())?)
            })
            .await
        });
    }

    timeout(MINUTE, finished.recv()).await?;
    for _period in 1..24 {
        clock.advance(MINUTE).await;
        timeout(MINUTE, finished.recv()).await?;
    }
    assert_eq!(database.sql("SELECT count(*), count(DISTINCT start) FROM reports"), "24|24");
    Ok(())
}

#[tokio::test]
async fn random_prefix_hides_the_marks_and_holds_of_earlier_tests() -> anyhow::Result<()> {
    let server = RedisServer::start();
    let test_passes = async |prefix: &str| {
        let locker = connect(&server, prefix).await?;
        let job = locker.job("report", MINUTE).once("today", async |_| anyhow::Ok(())).await?;
        let guard = locker.lock("mail").min_hold(MINUTE).try_acquire().await?;
        anyhow::Ok([matches!(job, JobOutcome::Ran(_)), guard.is_some()])
    };

    assert_eq!(test_passes("fixed").await?, [true; 2]);
    assert_eq!(test_passes("fixed").await?, [false; 2]);

    for _run in 0..2 {
        assert_eq!(test_passes(&format!("test{}", rand::random::<u64>())).await?, [true; 2]);
    }
    Ok(())
}

#[tokio::test]
async fn blocking_work_loses_its_lease_in_memory_but_not_on_redis() -> anyhow::Result<()> {
    let ttl = Duration::from_secs(3);
    let server = RedisServer::start();
    let in_memory = Locker::new(MemoryBackend::new()).lock("import").ttl(ttl).keep_alive().await?;
    let on_redis = connect(&server, "lh").await?.lock("import").ttl(ttl).keep_alive().await?;

    std::thread::sleep(ttl * 3 / 2);
    assert_eq!([in_memory.is_valid(), on_redis.is_valid()], [false, true]);
    Ok(())
}
