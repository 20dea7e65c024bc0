//! Measures server time as the number of election candidates and semaphore holders grows: for
//! reading the leader, reading the free permits, electing the next leader, and `inspect`.
//!
//! `cargo run --release -p leasehold-redis --example crowd`; it starts its own server.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a command-line tool")]

use std::time::Duration;

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{Locker, Result};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::RedisServer;
use tokio::task::JoinSet;

const CROWDS: [usize; 3] = [10, 300, 1_000];
const READS: u32 = 200;

/// The mean server time per script call during `work`, in µs.
async fn micros_per_script(server: &RedisServer, work: impl Future<Output = Result<()>>) -> f64 {
    server.command(&["CONFIG", "RESETSTAT"]);
    work.await.unwrap();
    let stats = server.info("commandstats", "cmdstat_evalsha").unwrap();
    let per_call = stats.split("usec_per_call=").nth(1).unwrap().split(',').next().unwrap();
    per_call.parse().unwrap()
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    println!(
        "| candidates, and permits out | who leads | free permits | the next leads | everything, by `inspect` |"
    );
    println!("|---|---|---|---|---|");
    for crowd in CROWDS {
        let server = RedisServer::start();
        // With this setting, waiters poll too rarely to affect the measurement.
        let connect = async || {
            let config = RedisBackend::builder(server.url()).ticket_ttl(Duration::from_secs(60));
            Locker::new(config.without_quarantine().connect().await.unwrap())
        };
        let (observer, campaigning) = (connect().await, connect().await);
        let (election, pool) =
            (observer.election("scheduler"), campaigning.semaphore("pool", 100_000));
        let leader = election.campaign().await.unwrap();
        let (mut candidates, mut permits) = (JoinSet::new(), Vec::new());
        for _ in 0..crowd {
            let campaign = campaigning.election("scheduler").campaign();
            candidates.spawn(async { campaign.await?.resign().await });
            permits.push(pool.acquire().await.unwrap());
        }
        while observer.inspect("scheduler").await.unwrap().waiters.len() < crowd {
            observer.runtime().sleep(Duration::from_millis(20)).await;
        }
        let read_cost = async |read: &dyn Fn() -> BoxFuture<'static, Result<()>>| {
            micros_per_script(&server, async {
                for _ in 0..READS {
                    read().await?;
                }
                Ok(())
            })
            .await
        };
        let query = || {
            let election = election.clone();
            async move { election.leader().await.map(drop) }.boxed()
        };
        let leader_micros = read_cost(&query).await;
        let query = || {
            let pool = pool.clone();
            async move { pool.available().await.map(drop) }.boxed()
        };
        let permits_micros = read_cost(&query).await;
        let query = || {
            let observer = observer.clone();
            async move { observer.inspect("scheduler").await.map(drop) }.boxed()
        };
        let inspect_micros = read_cost(&query).await;
        let election_micros = micros_per_script(&server, async {
            leader.resign().await?;
            while let Some(resigned) = candidates.join_next().await {
                resigned.unwrap()?;
            }
            Ok(())
        });
        println!(
            "| {crowd} | {leader_micros:.0} µs | {permits_micros:.0} µs | {:.0} µs | {inspect_micros:.0} µs |",
            election_micros.await
        );
        drop(permits);
    }
}
