//! Tests the cost of locks in round trips, rows, pages and WAL. A pair is an acquire and a release.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{Config, Extension, LockBackend as _, Locker, Runtime, Timestamp};
use leasehold_postgres::BACKEND_SQL;
use leasehold_test_servers::PostgresServer;
use tokio_postgres::Client;

use crate::{
    support::{
        CPU_HEAVY, Database, LONG, RUNTIME, connect, execute, expect_granted, lenient_config,
        query_i64, request, session, wait_until,
    },
    upgrade::SCHEMA_3,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_takes_one_round_trip_and_concurrent_calls_share_it() {
    let relay = Database::new().relay();
    let backend = connect(relay.url()).await;
    let began = RUNTIME.now();
    let before = relay.round_trips();
    let sweeps = || usize::try_from(RUNTIME.now().since(began).as_secs() / 5 + 1).unwrap();

    for n in 0..20 {
        let request = request(&n.to_string(), LONG);
        let key = request.key();
        let id = request.id();
        backend.acquire(&request, Timestamp::MAX).await.unwrap();
        assert_eq!(backend.extend(key, id, request.ttl()).await.unwrap(), Extension::Extended);
        backend.release(key, id).await.unwrap();
    }
    let sequential = relay.round_trips() - before;
    let before = relay.round_trips();
    assert!((60..=60 + sweeps()).contains(&sequential), "{sequential}");

    let requests: Vec<_> = (0..640).map(|n| request(&n.to_string(), LONG)).collect();
    join_all(requests.iter().map(|request| expect_granted(&backend, request))).await;
    let concurrent = relay.round_trips() - before;
    // These are ten batches. A round trip carries one more batch per 50 ms of latency.
    let extra_batches = usize::try_from(RUNTIME.now().since(began).as_millis() / 50).unwrap();
    assert!(concurrent + extra_batches >= 10 && concurrent < 64, "{concurrent}");
}

/// The backend's task runs on this thread, so it finds all renewals waiting.
#[tokio::test]
async fn renewal_backlog_increases_batches_per_round_trip() {
    let _exclusive = CPU_HEAVY.lock().await;
    let relay = Database::new().relay();
    let backend = lenient_config(relay.url()).runtime(Runtime::tokio()).connect().await.unwrap();
    let lease = request("a", LONG);

    let before = relay.round_trips();
    // These are 160 batches. The lease does not exist, so that they cost the server little.
    let renewals = (0..10_240).map(|_| backend.extend(lease.key(), lease.id(), lease.ttl()));
    assert!(join_all(renewals).await.iter().all(Result::is_ok));
    let round_trips = relay.round_trips() - before;
    assert!(round_trips < 80, "{round_trips}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unused_rows_are_swept_within_20_s_and_tokens_still_increase() {
    let url = Database::new().url();
    let backend = connect(&url).await;
    let watcher = session(&url).await;

    // As after a failover, tokens are ahead of the clock.
    execute(&url, "UPDATE leasehold.meta SET floor = leasehold.clock() + 600000000").await;
    let released = request("a", LONG);
    let abandoned = request("b", Duration::from_millis(1));
    let tokens = [
        expect_granted(&backend, &released).await.token,
        expect_granted(&backend, &abandoned).await.token,
    ];
    backend.release(released.key(), released.id()).await.unwrap();

    // These leave more rows than one sweep can delete.
    let never_acquired: Vec<_> = (0..2_500).map(|n| request(&n.to_string(), LONG)).collect();
    join_all(never_acquired.iter().map(|request| backend.release(request.key(), request.id())))
        .await;

    let began = RUNTIME.now();
    let rows = "SELECT count(*) FROM leasehold.claims";
    wait_until("no row is left", || async {
        RUNTIME.sleep(Duration::from_millis(250)).await;
        query_i64(&watcher, rows).await == 0
    })
    .await;
    assert!(RUNTIME.now().since(began) < Duration::from_secs(20));

    assert!(expect_granted(&backend, &request("a", LONG)).await.token > tokens[0]);
    assert!(expect_granted(&backend, &request("b", LONG)).await.token > tokens[1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it takes a while"]
async fn one_connection_keeps_ten_thousand_leases_alive() {
    const TTL: Duration = Duration::from_secs(20);
    let _exclusive = CPU_HEAVY.lock().await;
    let relay = Database::new().relay();
    let config = Config::builder().ttl(TTL).op_timeout(TTL / 4).keep_alive(true).build().unwrap();
    let locker = Locker::with_config(connect(relay.url()).await, config);

    let mut guards = Vec::new();
    for hundred in 0..100 {
        let acquired = join_all((0..100).map(|n| locker.acquire(format!("{hundred}:{n}")))).await;
        guards.extend(acquired.into_iter().map(Result::unwrap));
    }

    RUNTIME.sleep(TTL).await;
    assert_eq!(guards.iter().filter(|guard| guard.is_valid()).count(), 10_000);
    assert_eq!(relay.connections(), 1);
}

/// The pages that an acquire and its release read, and the bytes of WAL that they write.
async fn pair_cost(session: &Client, lim: u32) -> (u64, u64) {
    operations_cost(session, &["acquire", "release"], lim, "").await
}

/// Sends each operation in its own batch, with the JSON in `extra_ops` appended.
async fn operations_cost(session: &Client, ops: &[&str], lim: u32, extra_ops: &str) -> (u64, u64) {
    let id = RUNTIME.lease_id().expose_hex();
    let mut pages = 0;
    let mut bytes = 0;
    for op in ops {
        let op = serde_json::json!({"op": op, "keys": ["a"], "id": id, "lim": lim, "permits": 1,
            "ttl": 30_000_000, "holder": "\tsome-host\t12345", "client": "leasehold_polls_0123456789abcdef"});
        let cost =
            query_cost(session, &format!("SELECT leasehold.apply('[{op}{extra_ops}]')")).await;
        (pages, bytes) = (pages + cost.0, bytes + cost.1);
    }
    (pages, bytes)
}

async fn query_cost(session: &Client, query: &str) -> (u64, u64) {
    let explain = format!("EXPLAIN (ANALYZE, BUFFERS, WAL, FORMAT JSON) {query}");
    let output = session.simple_query(&explain).await.unwrap();
    let tokio_postgres::SimpleQueryMessage::Row(row) = &output[1] else { panic!("{output:?}") };

    let output: serde_json::Value = serde_json::from_str(row.get(0).unwrap()).unwrap();
    let count = |name: &str| output[0]["Plan"][name].as_u64().unwrap();
    (count("Shared Hit Blocks") + count("Shared Read Blocks"), count("WAL Bytes"))
}

async fn median_cost(session: &Client, lim: u32) -> (u64, u64) {
    let mut costs = Vec::new();
    for _ in 0..9 {
        costs.push(pair_cost(session, lim).await);
    }
    costs.sort_unstable();
    costs[4]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it takes a while"]
async fn pair_is_cheap_and_old_snapshot_at_most_doubles_its_pages() {
    let server = PostgresServer::start_with(&["fsync=off"]);
    let backend = lenient_config(server.url()).allow_fsync_off().connect().await.unwrap();
    let measuring = session(&server.url()).await;
    let old_snapshot = session(&server.url()).await;

    let (pages, bytes) = median_cost(&measuring, 0).await;
    println!("a pair: {pages} pages, {bytes} bytes of WAL");
    assert!(pages <= 25 && bytes <= 1_024);

    old_snapshot.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
    for _ in 0..5_000 {
        let request = request("a", LONG);
        expect_granted(&backend, &request).await;
        backend.release(request.key(), request.id()).await.unwrap();
    }
    let (later, _) = median_cost(&measuring, 0).await;
    println!("after 5,000 pairs beside an old snapshot: {later} pages");
    assert!(later <= pages * 2);

    // A batch searches the most recent claims first. The sleep is far longer than that window.
    let in_a_batch =
        || operations_cost(&measuring, &["acquire", "release"], 0, r#",{"op":"health"}"#);
    in_a_batch().await; // This call plans the statements.
    RUNTIME.sleep(Duration::from_millis(200)).await;
    let (after_sleep, _) = in_a_batch().await;
    println!("in a batch, after a sleep: {after_sleep} pages");
    assert!(after_sleep <= pages * 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in `./test setups`: it takes a while"]
async fn notify_lock_is_not_held_during_commit_flush() {
    // Each flush takes 50 ms.
    let server = PostgresServer::start_with(&["commit_delay=50000", "commit_siblings=0"]);
    let url = server.url();
    let watcher = session(&server.url()).await;
    let take_turns = async |_| {
        let backend = lenient_config(&url).listen(&url).connect().await.unwrap();
        for _ in 0..10 {
            let request = request("a", LONG);
            backend.acquire(&request, Timestamp::MAX).await.unwrap();
            backend.release(request.key(), request.id()).await.unwrap();
        }
    };

    let locked = "SELECT count(*) FROM pg_locks
        WHERE locktype = 'object' AND classid = 'pg_database'::regclass AND objid = 0 AND granted";
    let mut samples = 0;
    let mut taken = 0;
    let sample = async {
        loop {
            taken += query_i64(&watcher, locked).await;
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

#[tokio::test]
async fn calls_skip_dead_rows_despite_long_holder_and_old_snapshot() {
    // No backend runs, so only this test sweeps.
    let server = PostgresServer::start_with(&["fsync=off", "autovacuum=off"]);
    let measuring = session(&server.url()).await;
    let old_snapshot = session(&server.url()).await;
    measuring.batch_execute(BACKEND_SQL).await.unwrap();
    let pairs = |count: u32, ops: &str| {
        format!(
            r#"DO $$ DECLARE id uuid; op text; BEGIN FOR n IN 1..{count} LOOP
                id := gen_random_uuid();
                FOREACH op IN ARRAY '{{{ops}}}'::text[] LOOP
                    PERFORM leasehold.apply(json_build_array(json_build_object('op', op, 'id', id,
                        'keys', ARRAY['a'], 'lim', 9, 'permits', 1, 'ttl', 9000000000, 'holder', '')));
                END LOOP;
                UPDATE leasehold.meta SET swept = swept + 1;
                COMMIT;
            END LOOP; END $$"#
        )
    };
    let costs = async || {
        let pair = median_cost(&measuring, 9).await.0;
        [pair, operations_cost(&measuring, &["inspect"], 0, "").await.0]
    };

    measuring.batch_execute(&pairs(3, "acquire")).await.unwrap();
    costs().await;
    let before = costs().await;

    old_snapshot.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
    measuring.batch_execute(&pairs(2_000, "acquire,release")).await.unwrap();
    let later = costs().await;
    println!("pages of a pair and of `inspect`: {before:?}, and after 2,000 pairs {later:?}");
    assert!(later[0] <= before[0] * 2 && later[1] <= before[1] * 2);

    // The first two sweeps of the next hour delete the released claims, and the third skips them.
    let mut pages = Vec::new();
    let hour = query_i64(&measuring, "SELECT leasehold.clock() / 3600000000").await + 1;
    measuring.batch_execute("SET enable_seqscan = off; SET enable_bitmapscan = off").await.unwrap();
    for seconds in [40, 40, 45] {
        let sweep = format!("SELECT leasehold.sweep({})", (hour * 3_600 + seconds) * 1_000_000);
        pages.push(query_cost(&measuring, &sweep).await.0);
    }
    assert_eq!(query_i64(&measuring, "SELECT count(*) FROM leasehold.claims").await, 3);
    assert!(pages[2] <= 40, "{pages:?}");
}

/// Acquires and releases one key `count` times, and returns how many claims that reads.
async fn rows_read_by_pairs(session: &Client, count: u32) -> i64 {
    let rows_read = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))::bigint FROM pg_class
        WHERE relnamespace = 'leasehold'::regnamespace AND relname LIKE 'claims%'";
    let pairs = format!(
        "DO $$ DECLARE id uuid; op text; BEGIN FOR n IN 1..{count} LOOP
            id := gen_random_uuid();
            FOREACH op IN ARRAY ARRAY['acquire', 'release'] LOOP
                PERFORM leasehold.apply(json_build_array(json_build_object('op', op, 'id', id,
                    'keys', ARRAY['a'], 'lim', 0, 'permits', 1, 'ttl', 30000000, 'holder', '')));
            END LOOP;
        END LOOP; END $$"
    );

    session.batch_execute("BEGIN").await.unwrap();
    let before = query_i64(session, rows_read).await;
    session.batch_execute(&pairs).await.unwrap();
    let after = query_i64(session, rows_read).await;
    session.batch_execute("COMMIT").await.unwrap();
    after - before
}

#[tokio::test]
async fn a_hot_key_reads_few_rows_after_an_idle_period() {
    // No backend runs, so only this test deletes rows and updates the statistics.
    let server = PostgresServer::start_with(&["fsync=off", "autovacuum=off"]);
    let session = session(&server.url()).await;
    session.batch_execute(SCHEMA_3).await.unwrap();
    session.batch_execute(BACKEND_SQL).await.unwrap();
    rows_read_by_pairs(&session, 600).await;

    // The statistics then count no rows, but still describe the columns of the deleted ones.
    for statement in ["ANALYZE", "DELETE FROM leasehold.claims", "VACUUM ANALYZE"] {
        session.batch_execute(statement).await.unwrap();
    }

    rows_read_by_pairs(&session, 300).await;
    let rows = rows_read_by_pairs(&session, 10).await;
    assert!((10..=100).contains(&rows), "ten pairs read {rows} rows");
}
