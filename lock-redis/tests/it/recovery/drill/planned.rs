//! An operator's planned work costs no lease and no wait, and only a short pause.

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

/// The shortest quarantine, and a second.
const PAUSE: Duration = Duration::from_secs(3);

/// Does `work` beside a quiet holder, an idle process and a busy one, which use these two keys.
/// Afterwards a further process shuts down. Returns the longest wait for a free key.
async fn beside_a_service(
    url: String,
    [kept, free]: [String; 2],
    work: impl FnOnce() + Send,
) -> Duration {
    let guard =
        connect_locker(url.clone()).await.lock(kept).ttl(SECOND * 10).keep_alive().await.unwrap();
    let [idle, leaving, busy] = [
        connect_locker(url.clone()).await,
        connect_locker(url.clone()).await,
        connect_locker(url).await,
    ];
    for locker in [&idle, &leaving] {
        locker.lock(&free).await.unwrap().finish().await.unwrap();
    }
    let is_over = Arc::new(AtomicBool::new(false));
    let stops = Arc::clone(&is_over);
    let asking = tokio::spawn(async move {
        let mut longest = Duration::ZERO;
        while !stops.load(SeqCst) {
            let (granted, took) = timed(busy.lock(&free).acquire()).await;
            drop(granted.expect("a default wait has failed"));
            longest = longest.max(took);
            runtime().sleep(SECOND / 20).await;
        }
        longest
    });
    block_in_place(work);
    assert!(leaving.shutdown(SECOND * 5).await.is_clean());
    // The lease can last so long only by a renewal.
    runtime().sleep(SECOND * 11).await;
    is_over.store(true, SeqCst);
    let longest = asking.await.unwrap();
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

/// Follows a server as `redis-cli --rdb` and `redis-cli --replica` do.
fn follow(server: &RedisServer) -> TcpStream {
    server.command(&["CONFIG", "SET", "repl-diskless-sync", "no"]);
    let mut tool = TcpStream::connect(("127.0.0.1", server.listen())).unwrap();
    tool.write_all(b"SYNC\r\n").unwrap();
    until("it follows", || {
        server.info("replication", "slave0").is_some_and(|it| it.contains("online"))
    });
    tool
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_behind_one_address() {
    let old = RedisServer::start();
    let new = RedisServer::replica_of(&old);
    let address = Relay::to(&old);
    let pause = beside_a_service(address.url(), keys(), || {
        old.command(&["FAILOVER"]);
        until("it has taken over", || new.info("replication", "role").unwrap() == "master");
        address.redirect(&new);
    });
    // The primary holds all writes back until its replica has reported, for up to a second.
    assert!(pause.await < PAUSE + SECOND);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_by_sentinels() {
    let (_old, new, sentinels) = sentinels::watched();
    // The promotion ends all connections to that server.
    let port = port(&new);
    let pause = beside_a_service(sentinels.url(), keys(), || {
        sentinels.fail_over();
        until("all Sentinels name it", || sentinels.all_report_primary(&port));
    });
    assert!(pause.await < PAUSE + SECOND * 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_in_a_cluster() {
    let cluster = Cluster::start(3, true);
    let keys = keys_of_the_first_shard(&cluster);
    assert!(
        beside_a_service(cluster.url(), keys, || cluster.take_over(3, 0)).await
            < PAUSE + SECOND / 2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_restart() {
    let mut server = RedisServer::start();
    assert!(
        beside_a_service(server.url(), keys(), || server.restart_with_data()).await
            < PAUSE + SECOND / 2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_shuts_down_during_a_restart_is_not_awaited() {
    let mut server = RedisServer::start();
    let leaving = connect_locker(server.url()).await;
    leaving.lock("k").await.unwrap().finish().await.unwrap();
    server.command(&["SAVE"]);
    server.kill();
    let shutdown = tokio::spawn(async move { leaving.shutdown(SECOND * 5).await });
    runtime().sleep(SECOND * 7 / 10).await;
    server.start_again();
    assert!(shutdown.await.unwrap().is_clean());
    assert_eq!(server.command(&["EXISTS", "lh:here", "lh:awaited"]), Reply::Int(0));
}

/// An atomic migration gives a primary without replicas a new id. Older servers move the slot key
/// by key.
#[tokio::test(flavor = "multi_thread")]
async fn the_slot_of_a_registry_moves() {
    let cluster = Cluster::start(3, false);
    let keys = keys_of_the_first_shard(&cluster);
    let [source, target] = [0, 1].map(|node| &cluster.nodes[node].server);
    let pause = beside_a_service(cluster.url(), keys, || {
        let slot = cluster.slot(&source.command(&["KEYS", "lh:life*"]).list().remove(0).text());
        let number = &slot.to_string();
        let id = &target.command(&["CLUSTER", "MYID"]).text();
        let accepts = |server: &RedisServer, words: &[&str]| {
            !matches!(server.try_command(words), Reply::Error(_))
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
        until("it has moved", || cluster.owner(slot) == 1);
    });
    assert!(pause.await < SECOND * 3 / 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tool_that_follows_the_server_is_no_lagging_replica() {
    let server = RedisServer::start();
    let _tool = follow(&server);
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
        eventually("it is queued", async || {
            lockers[0].inspect("k").await.unwrap().waiters.len() > number
        })
        .await;
    }
    drop(follow(&server));
    let id = server.info("replication", "master_replid").unwrap();
    eventually("a waiter has met the new id", async || {
        server.command(&["GET", "lh:{k}"]).text().contains(&id[..12])
    })
    .await;
    drop(first);
    let tokens = futures::future::try_join_all(waiters).await.unwrap();
    assert!(tokens.is_sorted(), "{tokens:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_process_repeats_no_release() {
    let server = RedisServer::start();
    drop(connect_locker(server.url()).await);
    let locker = connect_locker(server.url()).await;
    for number in 0..200 {
        locker.lock(format!("k{number}")).await.unwrap().finish().await.unwrap();
    }
    let before = server.calls("get");
    // Its first regular heartbeat comes in this time.
    runtime().sleep(SECOND * 4).await;
    assert!(server.calls("get") - before < 50, "{}", server.calls("get") - before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_quarantine_ends_no_lease_that_a_restart_has_kept() {
    let mut server = RedisServer::start();
    server.command(&["SET", "lh:life", "open"]);
    let locker =
        Locker::new(RedisConfig::new(server.url()).full_quarantine().connect().await.unwrap());
    let guard = locker.lock("k").ttl(SECOND * 10).keep_alive().await.unwrap();
    server.restart_with_data();
    // Only a quarantine that is certain to outlast a wait ends it early.
    let (refused, took) = timed(locker.lock("free").wait(SECOND * 30).acquire()).await;
    assert!(refused.is_err() && took < SECOND * 10, "{took:?}");
    runtime().sleep(SECOND * 11 - took).await;
    guard.finish().await.unwrap();
}
