//! A process that holds nothing costs its server next to nothing.

use std::time::Duration;

use leasehold::{ContentionReason, LockBackend as _, Locker, backend::TryAcquire};

use super::config;
use crate::support::{RedisServer, eventually, exclusive, expect_granted, runtime};

fn listed(server: &RedisServer) -> i64 {
    server.command(&["ZCARD", "lh:here"]).int()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_process_sends_at_most_15_commands_in_30_s() {
    let server = RedisServer::start();
    let locker = Locker::new(config(server.url()).connect().await.unwrap());
    locker.acquire("k").await.unwrap().finish().await.unwrap();
    eventually("it is no longer listed", async || listed(&server) == 0).await;
    // The commands of scripts count, as they do for services that bill them.
    let commands = || {
        let stats = server.command(&["INFO", "commandstats"]).text();
        let lines = stats.lines().filter(|line| !line.starts_with("cmdstat_ping"));
        let calls = lines.filter_map(|line| line.split_once(":calls=")?.1.split(',').next());
        calls.map(|calls| calls.parse::<u64>().unwrap()).sum::<u64>()
    };
    let before = commands();
    runtime().sleep(Duration::from_secs(30)).await;
    // One of them is the first count.
    let sent = commands() - before - 1;
    assert!(sent <= 15, "{sent} commands");

    let _guard = locker.acquire("k").await.unwrap();
    assert_eq!(listed(&server), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_process_still_remembers_a_holder_that_the_server_forgets() {
    let mut server = RedisServer::start();
    let idle = config(server.url()).connect().await.unwrap();
    let silent = config(server.url()).connect().await.unwrap();
    expect_granted(&silent, &exclusive("k")).await;
    drop(silent);
    let reads = server.calls("zrangebyscore");
    // The answer to the first has arrived when the second is sent.
    eventually("it has read the list", async || server.calls("zrangebyscore") > reads + 1).await;

    server.restart_empty();
    eventually("the holder is awaited", async || match idle.try_acquire(&exclusive("k")).await {
        Ok(TryAcquire::Granted(_)) => panic!("granted twice"),
        Ok(TryAcquire::Held(held)) => {
            held.reason == ContentionReason::Quarantine && held.holders.len() == 1
        }
        Err(_) => false,
    })
    .await;
}
