//! Tests that planned maintenance loses no lease, fails no wait, and pauses locks only briefly.

use std::{
    io::Write as _,
    net::TcpStream,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use tokio::task::block_in_place;

use super::*;
use crate::support::{cluster::Cluster, resp::Reply, sentinels};

/// The shortest quarantine, plus a second.
const MAX_PAUSE: Duration = Duration::from_secs(3);

/// Runs `maintenance` while one process holds `kept`, one is idle, and one keeps locking `free`. A
/// fourth shuts down afterwards. Asserts that none fails, and returns the longest wait for `free`.
async fn measure_pause(
    url: String,
    [kept, free]: [String; 2],
    maintenance: impl FnOnce() + Send,
) -> Duration {
    let guard =
        connect_locker(url.clone()).await.lock(kept).ttl(SECOND * 10).keep_alive().await.unwrap();
    let idle = connect_locker(url.clone()).await;
    let leaving = connect_locker(url.clone()).await;
    let busy = connect_locker(url).await;
    for locker in [&idle, &leaving] {
        locker.lock(&free).await.unwrap().finish().await.unwrap();
    }

    let stop = Arc::new(AtomicBool::new(false));
    let should_stop = Arc::clone(&stop);
    let worker = tokio::spawn(async move {
        let mut longest = Duration::ZERO;
        while !should_stop.load(SeqCst) {
            let (granted, took) = timed(busy.lock(&free).acquire()).await;
            drop(granted.expect("a default wait has failed"));
            longest = longest.max(took);
            runtime().sleep(SECOND / 20).await;
        }
        longest
    });

    block_in_place(maintenance);
    assert!(leaving.shutdown(SECOND * 5).await.is_clean());

    // Wait for longer than the TTL, so that the lease needs a renewal.
    runtime().sleep(SECOND * 11).await;
    stop.store(true, SeqCst);
    let longest = worker.await.unwrap();
    guard.finish().await.expect("a renewed lease was lost");
    longest
}

fn keys() -> [String; 2] {
    ["kept", "free"].map(str::to_owned)
}

fn keys_of_the_first_shard(cluster: &Cluster) -> [String; 2] {
    let mut keys = cluster.keys_of(0);
    [(); 2].map(|()| keys.next().unwrap())
}

fn port(server: &RedisServer) -> String {
    server.command(&["CONFIG", "GET", "port"]).list().remove(1).text()
}

/// Starts a replication stream, as `redis-cli --rdb` and `redis-cli --replica` do.
fn start_sync(server: &RedisServer) -> TcpStream {
    server.command(&["CONFIG", "SET", "repl-diskless-sync", "no"]);
    let mut tool = TcpStream::connect(("127.0.0.1", server.listen())).unwrap();
    tool.write_all(b"SYNC\r\n").unwrap();
    until("the tool is online", || {
        server.info("replication", "slave0").is_some_and(|replica| replica.contains("online"))
    });
    tool
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_behind_one_address_pauses_locks_briefly() {
    let old = RedisServer::start();
    let new = RedisServer::replica_of(&old);
    let address = Relay::to(&old);

    let pause = measure_pause(address.url(), keys(), || {
        old.command(&["FAILOVER"]);
        until("the replica is promoted", || new.info("replication", "role").unwrap() == "master");
        address.redirect(&new);
    });
    // The primary blocks writes until its replica acknowledges them, for up to a second.
    assert!(pause.await < MAX_PAUSE + SECOND);
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinel_failover_pauses_locks_briefly() {
    let (_old, new, sentinels) = sentinels::watched();
    // Read the port first, because the promotion closes all connections to that server.
    let port = port(&new);

    let pause = measure_pause(sentinels.url(), keys(), || {
        sentinels.fail_over();
        until("all Sentinels report the new primary", || sentinels.all_report_primary(&port));
    });
    assert!(pause.await < MAX_PAUSE + SECOND * 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_failover_pauses_locks_briefly() {
    let cluster = Cluster::start(3, true);
    let keys = keys_of_the_first_shard(&cluster);

    assert!(
        measure_pause(cluster.url(), keys, || cluster.take_over(3, 0)).await
            < MAX_PAUSE + SECOND / 2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn clean_restart_pauses_locks_briefly() {
    let mut server = RedisServer::start();

    assert!(
        measure_pause(server.url(), keys(), || server.restart_with_data()).await
            < MAX_PAUSE + SECOND / 2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_during_a_restart_deregisters_the_process() {
    let mut server = RedisServer::start();
    let leaving = connect_locker(server.url()).await;
    leaving.lock("k").await.unwrap().finish().await.unwrap();

    server.command(&["SAVE"]);
    server.kill();
    let shutdown = tokio::spawn(async move { leaving.shutdown(SECOND * 25).await });
    runtime().sleep(SECOND * 4).await;

    server.start_again();
    assert!(shutdown.await.unwrap().is_clean());
    assert_eq!(server.command(&["EXISTS", "lh:here", "lh:awaited"]), Reply::Int(0));
}

/// An atomic migration gives a primary without replicas a new replication id. Older servers migrate
/// the slot key by key.
#[tokio::test(flavor = "multi_thread")]
async fn registry_slot_migration_causes_no_quarantine() {
    let cluster = Cluster::start(3, false);
    let keys = keys_of_the_first_shard(&cluster);
    let [source, target] = [0, 1].map(|node| &cluster.nodes[node].server);

    let pause = measure_pause(cluster.url(), keys, || {
        let slot = cluster.slot(&source.command(&["KEYS", "lh:life*"]).list().remove(0).text());
        let number = &slot.to_string();
        let id = &target.command(&["CLUSTER", "MYID"]).text();
        let accepts = |server: &RedisServer, args: &[&str]| {
            !matches!(server.try_command(args), Reply::Error(_))
        };

        let is_atomic = accepts(target, &["CLUSTER", "MIGRATION", "IMPORT", number, number])
            || accepts(
                source,
                &["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", number, number, "NODE", id],
            );
        println!("atomic: {is_atomic}");
        if !is_atomic {
            cluster.move_slot(slot, 1);
        }
        until("the slot has migrated", || cluster.owner(slot) == 1);
    });
    assert!(pause.await < SECOND * 3 / 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_client_is_not_mistaken_for_a_lagging_replica() {
    let server = RedisServer::start();
    let _tool = start_sync(&server);
    let locker = connect_locker(server.url()).await;
    let guard = locker.lock("k").keep_alive().await.unwrap();

    server.command(&["CLIENT", "PAUSE", "5500", "WRITE"]);
    drop(locker.lock("free").await.unwrap());
    assert_eq!(guard.loss(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_keeps_the_order_of_waiters() {
    let server = RedisServer::start();
    let lockers = [
        connect_locker(server.url()).await,
        connect_locker(server.url()).await,
        connect_locker(server.url()).await,
    ];
    let first = lockers[0].lock("k").await.unwrap();

    let mut waiters = Vec::new();
    for number in 0..9 {
        let request = lockers[number % 3].lock("k").wait(SECOND * 60);
        waiters.push(tokio::spawn(request.acquire().map(|guard| guard.unwrap().token())));
        eventually("the waiter is queued", async || {
            lockers[0].inspect("k").await.unwrap().waiters.len() > number
        })
        .await;
    }

    // The first `SYNC` changes the replication id, and so the epoch id.
    drop(start_sync(&server));
    let id = server.info("replication", "master_replid").unwrap();
    eventually("the record has the new epoch id", async || {
        server.command(&["GET", "lh:{k}"]).text().contains(&id[..12])
    })
    .await;

    drop(first);
    let tokens = futures::future::try_join_all(waiters).await.unwrap();
    assert!(tokens.is_sorted(), "{tokens:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn first_heartbeat_does_not_resend_releases() {
    let server = RedisServer::start();
    drop(connect_locker(server.url()).await);
    let locker = connect_locker(server.url()).await;
    for number in 0..200 {
        locker.lock(format!("k{number}")).await.unwrap().finish().await.unwrap();
    }

    let before = server.calls("get");
    // Wait for the first regular heartbeat.
    runtime().sleep(SECOND * 4).await;
    assert!(server.calls("get") - before < 50, "{}", server.calls("get") - before);
}

#[tokio::test(flavor = "multi_thread")]
async fn full_quarantine_keeps_leases_that_survive_a_restart() {
    let mut server = RedisServer::start();
    // Skip the new server's first quarantine.
    server.command(&["SET", "lh:life", "open"]);
    let locker =
        Locker::new(RedisConfig::new(server.url()).full_quarantine().connect().await.unwrap());
    let guard = locker.lock("k").ttl(SECOND * 10).keep_alive().await.unwrap();

    server.restart_with_data();
    // The wait fails early, because this quarantine is certain to outlast it.
    let (result, took) = timed(locker.lock("free").wait(SECOND * 30).acquire()).await;
    assert!(result.is_err() && took < SECOND * 10, "{took:?}");

    runtime().sleep(SECOND * 11 - took).await;
    guard.finish().await.unwrap();
}
