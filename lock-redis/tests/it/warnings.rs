//! What a person reads in the log: what has to be fixed, once, with the server, the cause and the
//! remedy; and when it is over.

use std::time::Duration;

use leasehold::{LockBackend as _, Locker, backend::AcquireRequest};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::Log;

use crate::support::{
    self, RedisServer, exclusive, expect_granted, id, key, resp::Reply, shared, ttl_ms,
};

/// Takes the lines from `INFO` on.
fn aloud(log: &Log) -> Vec<String> {
    let is_aloud = |line: &String| ["INFO", "WARN", "ERROR"].iter().any(|it| line.starts_with(it));
    log.take().into_iter().filter(is_aloud).collect()
}

#[tokio::test]
async fn each_refusal_that_needs_a_person_is_a_warning_once() {
    let server = RedisServer::start();
    let config = RedisBackend::builder(server.url()).response_timeout(Duration::from_secs(5));
    let plain =
        support::without_recovery(&server).runtime(support::runtime()).connect().await.unwrap();
    let careful = config
        .max_ttl(Duration::from_secs(60))
        .runtime(support::runtime())
        .connect()
        .await
        .unwrap();
    expect_granted(&plain, &shared("shared", 1, 2)).await;
    server.command(&["SET", "lh:{foreign}", "something else"]);
    let log = Log::start();
    let refused = async |backend: &RedisBackend, request: AcquireRequest, words: [&str; 2]| {
        for _ in 0..3 {
            backend.try_acquire(&request).await.unwrap_err();
        }
        let said = aloud(&log);
        let [line] = &said[..] else {
            panic!("{words:?}: {said:#?}");
        };
        assert!(line.starts_with("WARN locks are refused"), "{line}");
        assert!(line.contains(&address(&server)), "{line}");
        assert!(words.iter().all(|word| line.contains(word)), "{words:?}: {line}");
    };
    refused(&plain, shared("shared", 1, 3), ["shared", "limit"]).await;
    refused(&plain, exclusive("foreign"), ["lh:{foreign}", "not Leasehold's"]).await;
    let long = AcquireRequest::new(key("long"), id(), ttl_ms(61_000));
    refused(&careful, long, ["max_ttl", "at most 60s"]).await;
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    refused(&plain, exclusive("k"), ["OOM", "raise its `maxmemory`"]).await;
    server.command(&["CONFIG", "SET", "maxmemory", "0"]);
    server.command(&["ACL", "SETUSER", "default", "-evalsha"]);
    refused(&plain, exclusive("k"), ["NOPERM", "+evalsha"]).await;
}

fn address(server: &RedisServer) -> String {
    server.url().replace("redis+unix://", "")
}

#[tokio::test]
async fn an_outage_has_a_line_for_each_cause_and_one_for_its_end() {
    let mut server = RedisServer::start();
    let config = RedisBackend::builder(server.url()).response_timeout(Duration::from_millis(500));
    let backend = config.runtime(support::runtime()).connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    locker.acquire("k").await.unwrap().release().await.unwrap();
    support::eventually("it listens", async || {
        !server.command(&["PUBSUB", "CHANNELS"]).list().is_empty()
    })
    .await;
    let log = Log::start();
    // Every connection, for as long as it takes.
    let ask_until = async |words: &str| {
        support::eventually(words, async || {
            let _healthy = backend.health().await;
            log.count(words) > 0
        })
        .await;
    };
    server.kill();
    ask_until("connection refused").await;
    for _ in 0..10 {
        backend.health().await.unwrap_err();
    }
    // Nothing of the backend runs before the script does.
    server.start_again();
    server.command(&["CONFIG", "SET", "lua-time-limit", "1"]);
    let mut endless = server.client();
    endless.send(&["EVAL", "while true do end", "0"]).unwrap();
    support::server::until(
        "the server is busy",
        || matches!(server.try_command(&["GET", "k"]), Reply::Error(error) if error.starts_with("BUSY")),
    );
    ask_until("SCRIPT KILL").await;
    server.command(&["SCRIPT", "KILL"]);
    ask_until("connected to the server again").await;
    ask_until("grants new locks again").await;
    for _ in 0..10 {
        backend.health().await.unwrap();
    }
    let said = aloud(&log);
    assert!(said.iter().all(|line| line.contains(&address(&server))), "{said:#?}");
    let (recovery, outage): (Vec<_>, Vec<_>) = said.iter().partition(|it| it.contains("new locks"));
    let ([gone, busy, back], [restarted, open]) = (&outage[..], &recovery[..]) else {
        panic!("{said:#?}")
    };
    assert!(restarted.starts_with("INFO the server restarted"), "{restarted}");
    assert!(open.starts_with("INFO the server grants new locks again"), "{open}");
    assert!(gone.starts_with("WARN the server can't be reached"), "{gone}");
    assert!(busy.starts_with("WARN the server can't be reached"), "{busy}");
    assert!(back.starts_with("INFO connected to the server again"), "{back}");
}
