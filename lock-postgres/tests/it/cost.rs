//! What locks cost the network and the server, in counts.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{Config, Extension, LockBackend as _, Locker, Timestamp};
use leasehold_test_servers::PostgresServer;
use tokio_postgres::Client;

use crate::support::{
    Database, LONG, RUNTIME, Relay, connect, granted, number, patient, request, run, session, until,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_is_one_round_trip_and_simultaneous_calls_share_theirs() {
    let relay = Relay::to(&Database::new().name).await;
    let backend = connect(&relay.url).await;
    let (began, before) = (RUNTIME.now(), relay.round_trips());
    let sweeps = || usize::try_from(RUNTIME.now().since(began).as_secs() / 5 + 1).unwrap();
    for n in 0..20 {
        let request = request(&n.to_string(), LONG);
        let (key, id) = (request.key(), request.id());
        backend.acquire(&request, Timestamp::MAX).await.unwrap();
        assert_eq!(backend.extend(key, id, request.ttl()).await.unwrap(), Extension::Extended);
        backend.release(key, id).await.unwrap();
    }
    let (alone, before) = (relay.round_trips() - before, relay.round_trips());
    assert!((60..=60 + sweeps()).contains(&alone), "{alone}");

    let requests: Vec<_> = (0..640).map(|n| request(&n.to_string(), LONG)).collect();
    join_all(requests.iter().map(|request| granted(&backend, request))).await;
    let together = relay.round_trips() - before;
    assert!((10..64).contains(&together), "{together}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_row_is_left_twenty_seconds_after_the_last_use_and_tokens_still_grow() {
    let url = Database::new().url();
    let (backend, watcher) = (connect(&url).await, session(&url).await);
    // As after a failover, tokens are ahead of the clock.
    run(&url, "UPDATE leasehold.meta SET floor = leasehold.clock() + 600000000").await;
    let (released, abandoned) = (request("a", LONG), request("b", Duration::from_millis(1)));
    let tokens =
        [granted(&backend, &released).await.token, granted(&backend, &abandoned).await.token];
    backend.release(released.key(), released.id()).await.unwrap();
    // More than one sweep deletes.
    let given_up: Vec<_> = (0..2_500).map(|n| request(&n.to_string(), LONG)).collect();
    join_all(given_up.iter().map(|request| backend.release(request.key(), request.id()))).await;

    let began = RUNTIME.now();
    let rows = "SELECT count(*) FROM leasehold.claims";
    until("no row is left", || async {
        RUNTIME.sleep(Duration::from_millis(250)).await;
        number(&watcher, rows).await == 0
    })
    .await;
    assert!(RUNTIME.now().since(began) < Duration::from_secs(20));
    assert!(granted(&backend, &request("a", LONG)).await.token > tokens[0]);
    assert!(granted(&backend, &request("b", LONG)).await.token > tokens[1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it takes a while"]
async fn one_connection_keeps_ten_thousand_leases_alive() {
    const TTL: Duration = Duration::from_secs(20);
    let relay = Relay::to(&Database::new().name).await;
    let config = Config::builder().ttl(TTL).op_timeout(TTL / 4).keep_alive(true).build().unwrap();
    let locker = Locker::with_config(connect(&relay.url).await, config);
    let mut guards = Vec::new();
    for hundred in 0..100 {
        let some = join_all((0..100).map(|n| locker.acquire(format!("{hundred}:{n}")))).await;
        guards.extend(some.into_iter().map(Result::unwrap));
    }
    RUNTIME.sleep(TTL).await;
    assert_eq!(guards.iter().filter(|guard| guard.is_valid()).count(), 10_000);
    assert_eq!(relay.connections(), 1);
}

/// The pages that an acquire and its release read, and the bytes of WAL that they write.
async fn cost_of_a_pair(session: &Client) -> (u64, u64) {
    let (id, mut pages, mut bytes) = (RUNTIME.lease_id().expose_hex(), 0, 0);
    for op in ["acquire", "release"] {
        let batch = serde_json::json!([{"op": op, "keys": ["a"], "id": id, "lim": 0, "permits": 1,
            "ttl": 30_000_000, "holder": "\tsome-host\t12345", "client": "leasehold_polls_0123456789abcdef"}]);
        let explain = format!(
            "EXPLAIN (ANALYZE, BUFFERS, WAL, FORMAT JSON) SELECT leasehold.apply('{batch}')"
        );
        let said = session.simple_query(&explain).await.unwrap();
        let tokio_postgres::SimpleQueryMessage::Row(row) = &said[1] else { panic!("{said:?}") };
        let said: serde_json::Value = serde_json::from_str(row.get(0).unwrap()).unwrap();
        let count = |name: &str| said[0]["Plan"][name].as_u64().unwrap();
        pages += count("Shared Hit Blocks") + count("Shared Read Blocks");
        bytes += count("WAL Bytes");
    }
    (pages, bytes)
}

async fn median_cost(session: &Client) -> (u64, u64) {
    let mut costs = Vec::new();
    for _ in 0..9 {
        costs.push(cost_of_a_pair(session).await);
    }
    costs.sort_unstable();
    costs[4]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it takes a while"]
async fn a_pair_costs_little_and_at_most_twice_the_pages_beside_an_old_snapshot() {
    let server = PostgresServer::start_with(&["fsync=off"]);
    let backend = patient(server.url()).allow_fsync_off().connect().await.unwrap();
    let (measuring, old) = (session(&server.url()).await, session(&server.url()).await);
    let (pages, bytes) = median_cost(&measuring).await;
    println!("a pair: {pages} pages, {bytes} bytes of WAL");
    assert!(pages <= 25 && bytes <= 1_024);

    old.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
    for _ in 0..5_000 {
        let request = request("a", LONG);
        granted(&backend, &request).await;
        backend.release(request.key(), request.id()).await.unwrap();
    }
    let (later, _) = median_cost(&measuring).await;
    println!("after 5,000 pairs beside an old snapshot: {later} pages");
    assert!(later <= pages * 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it takes a while"]
async fn the_lock_of_notify_is_not_held_while_a_commit_is_flushed() {
    // Each flush takes 50 ms.
    let server = PostgresServer::start_with(&["commit_delay=50000", "commit_siblings=0"]);
    let (url, watcher) = (server.url(), session(&server.url()).await);
    let take_turns = async |_| {
        let backend = patient(&url).listen(&url).connect().await.unwrap();
        for _ in 0..10 {
            let request = request("a", LONG);
            backend.acquire(&request, Timestamp::MAX).await.unwrap();
            backend.release(request.key(), request.id()).await.unwrap();
        }
    };
    let locked = "SELECT count(*) FROM pg_locks
        WHERE locktype = 'object' AND classid = 'pg_database'::regclass AND objid = 0 AND granted";
    let (mut samples, mut taken) = (0, 0);
    let sample = async {
        loop {
            taken += number(&watcher, locked).await;
            samples += 1;
            RUNTIME.sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        _ = join_all((0..3).map(take_turns)) => {}
        () = sample => {}
    }
    println!("taken in {taken} of {samples} samples");
    assert!(samples >= 50 && taken * 20 < samples);
}
