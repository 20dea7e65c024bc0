//! Tests that the fence prevents lost updates when holders pause for longer than their TTL.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{LockBackend, backend::Acquire};
use leasehold_postgres::{FENCE_SQL, STALE_FENCE};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::{PostgresServer, RedisServer, postgres::Pooler};
use tokio::sync::watch;
use tokio_postgres::{Client, types::Type};

use crate::support::{
    Database, LONG, RUNTIME, connect, execute, query_i64, request, session, wait_until,
};

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const TTL: Duration = Duration::from_millis(100);

/// Runs `sql` in a transaction, which begins with the fence if there is a token.
async fn run_transaction(
    session: &Client,
    level: &str,
    token: Option<i64>,
    sql: &str,
) -> Result<i64, tokio_postgres::Error> {
    session.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}")).await?;
    let work = async {
        if let Some(token) = token {
            let fence = "SELECT leasehold.fence('counter', $1)";
            session.query_typed(fence, &[(&token, Type::INT8)]).await?;
        }
        Ok(session.query_typed(sql, &[]).await?[0].get(0))
    };
    let done = work.await;

    // After an error this is a rollback.
    session.batch_execute("COMMIT").await.and(done)
}

/// Returns how many increments of a counter were committed, and how many of those were lost.
async fn increment(locks: &dyn LockBackend, url: &str, level: &str, fence: bool) -> (i64, i64) {
    const READ: &str = "SELECT n FROM counter";
    execute(url, "DROP TABLE IF EXISTS counter; CREATE TABLE counter AS SELECT 0::bigint AS n")
        .await;

    // Worker 0 reads before the others start, and writes after one of them has written.
    let has_read = watch::Sender::new(false);
    let worker = async |index: u32| {
        let session = session(url).await;
        let mut commits = 0;
        has_read.subscribe().wait_for(|has_read| index == 0 || *has_read).await.unwrap();

        for round in 0..6 {
            let request = request("counter", TTL);
            let deadline = locks.runtime().now() + LONG;
            let Acquire::Granted(grant) = locks.acquire(&request, deadline).await.unwrap() else {
                panic!("the wait for the key timed out");
            };
            let token = fence.then(|| i64::try_from(grant.token.get()).unwrap());

            let work = async {
                let n = run_transaction(&session, level, token, READ).await?;
                if (index, round) == (0, 0) {
                    has_read.send_replace(true);
                    wait_until("another worker writes", || async {
                        query_i64(&session, READ).await > n
                    })
                    .await;
                } else if (index + round).is_multiple_of(5) {
                    RUNTIME.sleep(TTL * 2).await;
                }
                let write = format!("UPDATE counter SET n = {} RETURNING n", n + 1);
                run_transaction(&session, level, token, &write).await
            };

            match work.await {
                Ok(_) => commits += 1,
                Err(error) => {
                    assert!([STALE_FENCE, "40001"].contains(&error.code().unwrap().code()));
                }
            }
            locks.release(request.key(), request.id()).await.unwrap();
        }
        commits
    };

    let commits: i64 = join_all((0..4).map(worker)).await.iter().sum();
    (commits, commits - query_i64(&session(url).await, READ).await)
}

async fn assert_only_fence_prevents_lost_updates(locks: &dyn LockBackend, url: &str) {
    for level in LEVELS {
        let (commits, lost) = increment(locks, url, level, true).await;
        assert!(commits > 0 && lost == 0, "{level}: {lost} of {commits} are lost");
    }

    let (commits, lost) = increment(locks, url, LEVELS[0], false).await;
    assert!(lost > 0, "none of {commits} updates was lost without the fence");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_update_is_lost_with_the_tokens_of_postgres() {
    let url = Database::new().url();
    assert_only_fence_prevents_lost_updates(&connect(&url).await, &url).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_update_is_lost_with_the_tokens_of_redis() {
    let url = Database::new().url();
    let redis = RedisServer::start();
    execute(&url, FENCE_SQL).await;
    let locks = RedisBackend::builder(redis.url()).response_timeout(LONG).without_quarantine();
    assert_only_fence_prevents_lost_updates(&locks.connect().await.unwrap(), &url).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn no_update_is_lost_behind_pgbouncer() {
    let server = PostgresServer::start();
    let pooler = Pooler::in_front_of(&server);
    assert_only_fence_prevents_lost_updates(&connect(pooler.url()).await, &pooler.url()).await;
}
