//! Tests the cost and the duties of a process that holds no lease.

use std::time::Duration;

use leasehold::{ContentionReason, LockBackend as _, Locker, backend::TryAcquire};

use super::config;
use crate::support::{
    RedisServer, eventually, exclusive, expect_granted, registered_count, runtime,
};

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_process_sends_at_most_15_commands_in_30_s() {
    let server = RedisServer::start();
    let locker = Locker::new(config(server.url()).connect().await.unwrap());
    locker.acquire("k").await.unwrap().finish().await.unwrap();
    eventually("the process deregisters", async || registered_count(&server) == 0).await;

    // Include the commands inside scripts, as services that bill per command do.
    let commands = || {
        let stats = server.command(&["INFO", "commandstats"]).text();
        let lines = stats.lines().filter(|line| !line.starts_with("cmdstat_ping"));
        let calls = lines.filter_map(|line| line.split_once(":calls=")?.1.split(',').next());
        calls.map(|calls| calls.parse::<u64>().unwrap()).sum::<u64>()
    };

    let before = commands();
    runtime().sleep(Duration::from_secs(30)).await;
    // Subtract the `INFO` of the first count.
    let sent = commands() - before - 1;
    assert!(sent <= 15, "{sent} commands");

    let _guard = locker.acquire("k").await.unwrap();
    assert_eq!(registered_count(&server), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_process_is_a_witness_after_an_empty_restart() {
    let mut server = RedisServer::start();
    let idle = config(server.url()).connect().await.unwrap();
    let absent = config(server.url()).connect().await.unwrap();
    expect_granted(&absent, &exclusive("k")).await;
    drop(absent);

    let reads = server.calls("zrangebyscore");
    // Wait for two reads: the second proves that the response to the first has arrived.
    eventually("the registry is read", async || server.calls("zrangebyscore") > reads + 1).await;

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
