//! Tests that each problem is logged once, with the server, the cause and the remedy, and that its
//! end is logged too.

use std::time::Duration;

use leasehold::{LockBackend as _, Locker, backend::AcquireRequest};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::Log;

use crate::support::{
    self, RedisServer, exclusive, expect_granted, id, key, resp::Reply, shared, ttl_ms,
};

/// Takes the lines at level `INFO` and above.
fn take_info_and_above(log: &Log) -> Vec<String> {
    let is_included =
        |line: &String| ["INFO", "WARN", "ERROR"].iter().any(|level| line.starts_with(level));
    log.take().into_iter().filter(is_included).collect()
}

#[tokio::test]
async fn each_actionable_rejection_is_logged_once_as_a_warning() {
    let server = RedisServer::start();
    let config = RedisBackend::builder(server.url()).response_timeout(Duration::from_secs(5));
    let basic =
        support::without_recovery(&server).runtime(support::runtime()).connect().await.unwrap();
    let with_max_ttl = config
        .max_ttl(Duration::from_secs(60))
        .runtime(support::runtime())
        .connect()
        .await
        .unwrap();
    expect_granted(&basic, &shared("shared", 1, 2)).await;
    server.command(&["SET", "lh:{foreign}", "something else"]);

    let log = Log::start();
    let assert_warns =
        async |backend: &RedisBackend, request: AcquireRequest, phrases: [&str; 2]| {
            for _ in 0..3 {
                backend.try_acquire(&request).await.unwrap_err();
            }
            let lines = take_info_and_above(&log);
            let [line] = &lines[..] else {
                panic!("{phrases:?}: {lines:#?}");
            };
            assert!(line.starts_with("WARN locks are refused"), "{line}");
            assert!(line.contains(&address(&server)), "{line}");
            assert!(phrases.iter().all(|phrase| line.contains(phrase)), "{phrases:?}: {line}");
        };

    assert_warns(&basic, shared("shared", 1, 3), ["shared", "limit"]).await;
    assert_warns(&basic, exclusive("foreign"), ["lh:{foreign}", "not Leasehold's"]).await;

    let too_long = AcquireRequest::new(key("long"), id(), ttl_ms(61_000));
    assert_warns(&with_max_ttl, too_long, ["max_ttl", "at most 60s"]).await;

    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_warns(&basic, exclusive("k"), ["OOM", "raise its `maxmemory`"]).await;

    server.command(&["CONFIG", "SET", "maxmemory", "0"]);
    server.command(&["ACL", "SETUSER", "default", "-evalsha"]);
    assert_warns(&basic, exclusive("k"), ["NOPERM", "+evalsha"]).await;
}

fn address(server: &RedisServer) -> String {
    server.url().replace("redis+unix://", "")
}

#[tokio::test]
async fn outage_logs_each_cause_and_its_end_once() {
    let mut server = RedisServer::start();
    let config = RedisBackend::builder(server.url()).response_timeout(Duration::from_millis(500));
    let backend = config.runtime(support::runtime()).connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    locker.acquire("k").await.unwrap().release().await.unwrap();
    support::eventually("the client subscribes", async || {
        !server.command(&["PUBSUB", "CHANNELS"]).list().is_empty()
    })
    .await;

    let log = Log::start();
    // `health` uses every connection, so each of them encounters the fault.
    let wait_for_log = async |message: &str| {
        support::eventually(message, async || {
            let _healthy = backend.health().await;
            log.count(message) > 0
        })
        .await;
    };

    server.kill();
    wait_for_log("connection refused").await;
    for _ in 0..10 {
        backend.health().await.unwrap_err();
    }

    // The backend shares this thread, so it can't reconnect before the endless script runs.
    server.start_again();
    server.command(&["CONFIG", "SET", "lua-time-limit", "1"]);
    let mut endless = server.client();
    endless.send(&["EVAL", "while true do end", "0"]).unwrap();
    support::server::until(
        "the server is busy",
        || matches!(server.try_command(&["GET", "k"]), Reply::Error(error) if error.starts_with("BUSY")),
    );
    wait_for_log("SCRIPT KILL").await;

    server.command(&["SCRIPT", "KILL"]);
    wait_for_log("connected to the server again").await;
    wait_for_log("grants new locks again").await;
    for _ in 0..10 {
        backend.health().await.unwrap();
    }

    let lines = take_info_and_above(&log);
    assert!(lines.iter().all(|line| line.contains(&address(&server))), "{lines:#?}");
    let (recovery, outage): (Vec<_>, Vec<_>) =
        lines.iter().partition(|line| line.contains("new locks"));
    let ([down, busy, reconnected], [restarted, open]) = (&outage[..], &recovery[..]) else {
        panic!("{lines:#?}")
    };
    assert!(restarted.starts_with("INFO the server restarted"), "{restarted}");
    assert!(open.starts_with("INFO the server grants new locks again"), "{open}");
    assert!(down.starts_with("WARN the server can't be reached"), "{down}");
    assert!(busy.starts_with("WARN the server can't be reached"), "{busy}");
    assert!(reconnected.starts_with("INFO connected to the server again"), "{reconnected}");
}

/// The first sweep comes 3 s after the connection, and only on a server that can evict keys.
#[tokio::test]
async fn sweep_blames_a_permission_only_if_one_is_missing() {
    for (rule, warnings) in [("-scan", 1), ("resetpass", 0)] {
        let server =
            RedisServer::start_with(&["--maxmemory", "64mb", "--maxmemory-policy", "volatile-lru"]);
        server.command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all"]);
        let log = Log::start();
        let config = support::defaults(server.url_as("app", "secret"));
        let _backend = config.runtime(support::runtime()).connect().await.unwrap();

        server.command(&["ACL", "SETUSER", "app", rule]);
        let blamed = || log.count("until this user gets the missing permission");
        let failed = || blamed() + log.count("the sweep goes on later");
        support::eventually("the sweep fails", async || failed() > 0).await;
        assert_eq!(blamed(), warnings, "{rule}: {:#?}", log.lines());
    }
}
