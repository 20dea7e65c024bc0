//! Measures server time as the number of election candidates and semaphore holders grows: for
//! reading the leader, for reading the free permits, and for electing the next leader.
//!
//! `cargo run --release -p leasehold-redis --example crowd`; it starts its own server.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a program for people")]

use std::time::Duration;

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{Locker, Result};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::RedisServer;
use tokio::task::JoinSet;

const CROWDS: [usize; 3] = [10, 300, 1_000];
const LOOKS: u32 = 200;

/// The mean server time per script call during `work`, in µs.
async fn cost(server: &RedisServer, work: impl Future<Output = Result<()>>) -> f64 {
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
        let process = async || {
            let config = RedisBackend::builder(server.url()).ticket_ttl(Duration::from_secs(60));
            Locker::new(config.without_quarantine().connect().await.unwrap())
        };
        let (watching, campaigning) = (process().await, process().await);
        let (election, pool) =
            (watching.election("scheduler"), campaigning.semaphore("pool", 100_000));
        let leader = election.campaign().await.unwrap();
        let (mut candidates, mut permits) = (JoinSet::new(), Vec::new());
        for _ in 0..crowd {
            let campaign = campaigning.election("scheduler").campaign();
            candidates.spawn(async { campaign.await?.resign().await });
            permits.push(pool.acquire().await.unwrap());
        }
        while watching.inspect("scheduler").await.unwrap().waiters.len() < crowd {
            watching.runtime().sleep(Duration::from_millis(20)).await;
        }
        let looks = async |look: &dyn Fn() -> BoxFuture<'static, Result<()>>| {
            cost(&server, async {
                for _ in 0..LOOKS {
                    look().await?;
                }
                Ok(())
            })
            .await
        };
        let ask = || {
            let election = election.clone();
            async move { election.leader().await.map(drop) }.boxed()
        };
        let leads = looks(&ask).await;
        let ask = || {
            let pool = pool.clone();
            async move { pool.available().await.map(drop) }.boxed()
        };
        let free = looks(&ask).await;
        let ask = || {
            let watching = watching.clone();
            async move { watching.inspect("scheduler").await.map(drop) }.boxed()
        };
        let whole = looks(&ask).await;
        let next = cost(&server, async {
            leader.resign().await?;
            while let Some(led) = candidates.join_next().await {
                led.unwrap()?;
            }
            Ok(())
        });
        println!(
            "| {crowd} | {leads:.0} µs | {free:.0} µs | {:.0} µs | {whole:.0} µs |",
            next.await
        );
        drop(permits);
    }
}
