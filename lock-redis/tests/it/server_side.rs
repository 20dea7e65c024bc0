//! Tests which Redis keys the backend stores, and how many commands each operation costs.

use std::time::Duration;

use futures::future::{join, join_all};
use leasehold::{Downgrade, ErrorKind, Extension, LockBackend, Ttl, backend::AcquireRequest};
use leasehold_redis::RedisBackend;

use crate::support::{
    RedisServer, Relay, exclusive, expect_granted, expect_held, fixture, id, key, long_ttl, shared,
    ttl_ms, without_recovery, without_recovery_at,
};

/// Asserts that every Redis key has a TTL of at least `min`. Tombstones may have any TTL.
fn assert_all_expire(server: &RedisServer, after: &str, min: Duration) {
    for name in server.names() {
        let pttl = server.command(&["PTTL", &name]).int();
        let min = if name.ends_with(":t") { 1 } else { i64::try_from(min.as_millis()).unwrap() };
        assert!(pttl >= min, "{name} has {pttl} ms after {after}");
    }
}

#[tokio::test]
async fn every_redis_key_has_a_ttl_longer_than_its_leases() {
    let (server, backend) = fixture().await;
    let month = Ttl::MAX;
    let requests = [
        exclusive("x"),
        shared("s", 2, 4),
        AcquireRequest::new(key("far"), id(), month),
        AcquireRequest::new(key("far-shared"), id(), month)
            .with_mode(shared("s", 1, 2).mode(), 1)
            .unwrap(),
        exclusive("hold").with_min_hold(Duration::from_secs(20)).unwrap(),
        AcquireRequest::for_keys([key("a"), key("b")], id(), long_ttl()).unwrap(),
    ];

    for request in &requests {
        let assert_ttls = async |after: &str| {
            for key in request.keys() {
                let leases = backend.inspect(key).await.unwrap().leases;
                let longest = leases.iter().map(|lease| lease.remaining).max().unwrap_or_default();
                let of_key = |name: &&String| name.contains(&format!("{{{key}}}"));
                for name in
                    server.names().iter().filter(of_key).filter(|name| !name.ends_with(":t"))
                {
                    let pttl = u128::try_from(server.command(&["PTTL", name]).int()).unwrap();
                    assert!(pttl > longest.as_millis(), "{name} has {pttl} ms after {after}");
                }
            }
            assert_all_expire(&server, after, Duration::from_millis(1));
        };

        expect_granted(&backend, request).await;
        assert_ttls("acquire").await;

        expect_granted(&backend, request).await;
        assert_ttls("acquire again").await;

        let other = exclusive(request.key().as_str());
        expect_held(&backend, &other).await;
        assert_ttls("a contended acquire").await;

        if let Ok(shorter) = AcquireRequest::new(request.key().clone(), id(), ttl_ms(10))
            .with_mode(request.mode(), 1)
        {
            let _outcome = backend.try_acquire(&shorter).await.unwrap();
            assert_ttls("an acquire with a shorter TTL").await;
        }

        let extended = backend.extend(request.key(), request.id(), long_ttl()).await.unwrap();
        assert_eq!(extended, Extension::Extended);
        assert_ttls("extend").await;

        for key in request.keys() {
            let downgraded = backend.downgrader().unwrap().downgrade(key, request.id()).await;
            assert_eq!(downgraded.is_ok(), request.mode().is_exclusive());
        }
        assert_ttls("downgrade").await;

        backend.release(request.key(), id()).await.unwrap();
        assert_ttls("the release of an unknown id").await;

        for key in request.keys() {
            backend.release(key, request.id()).await.unwrap();
        }
        assert_ttls("release").await;

        backend.inspect(request.key()).await.unwrap();
        assert_ttls("inspect").await;
    }
}

#[tokio::test]
async fn each_operation_is_one_evalsha() {
    let (server, backend) = fixture().await;
    let request = exclusive("k");

    // Load the scripts, since the first call of each may be sent twice.
    let warm = exclusive("warm");
    expect_granted(&backend, &warm).await;
    let _outcome = backend.extend(&key("warm"), warm.id(), long_ttl()).await.unwrap();
    backend.inspect(&key("warm")).await.unwrap();
    backend.release(&key("warm"), warm.id()).await.unwrap();

    server.command(&["CONFIG", "RESETSTAT"]);
    expect_granted(&backend, &request).await;
    expect_held(&backend, &exclusive("k")).await;
    let extended = backend.extend(&key("k"), request.id(), long_ttl()).await.unwrap();
    assert_eq!(extended, Extension::Extended);
    backend.inspect(&key("k")).await.unwrap();
    backend.release(&key("k"), request.id()).await.unwrap();
    assert_eq!(server.calls("evalsha"), 5);

    let stats = server.command(&["INFO", "commandstats"]).text();
    let mut called: Vec<_> =
        stats.lines().filter_map(|line| line.strip_prefix("cmdstat_")?.split(':').next()).collect();
    called.sort_unstable();
    let sent_by_test = ["config", "config|resetstat", "info"];
    // On a server without script flags, the scripts also make a no-op write.
    called.retain(|command| !sent_by_test.contains(command) && *command != "del");
    assert_eq!(called, ["evalsha", "get", "pexpire", "set", "setrange", "time"], "{called:?}");
}

#[tokio::test]
async fn downgrade_is_one_evalsha() {
    let (server, backend) = fixture().await;
    let downgrader = backend.downgrader().unwrap();
    // Load the script.
    let _outcome = downgrader.downgrade(&key("warm"), id()).await.unwrap();
    let writer = exclusive("k");
    expect_granted(&backend, &writer).await;

    server.command(&["CONFIG", "RESETSTAT"]);
    let downgraded = downgrader.downgrade(&key("k"), writer.id()).await;
    assert_eq!(downgraded.unwrap(), Downgrade::Downgraded);
    assert_eq!(server.calls("evalsha"), 1);
}

#[tokio::test]
async fn uncontended_acquire_and_release_run_eight_commands() {
    let (server, backend) = fixture().await;

    // Only the second round is counted. It finds a record, so it does not read the token floor.
    for _ in 0..2 {
        let request = exclusive("k");
        server.command(&["CONFIG", "RESETSTAT"]);
        expect_granted(&backend, &request).await;
        backend.release(&key("k"), request.id()).await.unwrap();
    }

    let calls = ["time", "get", "set", "pexpire", "setrange"].map(|command| server.calls(command));
    // On a server without script flags, each script also makes a no-op write.
    let is_redis_6 = server.info("server", "redis_version").unwrap().starts_with("6.");
    assert_eq!(calls, [2, 2, 2, 1, if is_redis_6 { 3 } else { 1 }]);
}

#[tokio::test]
async fn connecting_without_a_quarantine_stores_nothing() {
    let (server, _backend) = fixture().await;
    assert_eq!(server.info("persistence", "rdb_changes_since_last_save").unwrap(), "0");
}

#[tokio::test]
async fn script_is_uploaded_once_after_script_flush() {
    let (server, backend) = fixture().await;
    let request = exclusive("k");
    expect_granted(&backend, &request).await;

    server.command(&["SCRIPT", "FLUSH"]);
    server.command(&["CONFIG", "RESETSTAT"]);
    expect_held(&backend, &exclusive("k")).await;
    expect_held(&backend, &exclusive("k")).await;
    assert_eq!((server.calls("evalsha"), server.calls("eval")), (2, 1));
}

#[tokio::test]
async fn scripts_in_flight_are_retried_together_after_script_flush() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let backend = without_recovery_at(relay.url()).connect().await.unwrap();
    expect_granted(&backend, &shared("first", 1, 0)).await;

    server.command(&["SCRIPT", "FLUSH"]);
    relay.delay(Duration::from_millis(5));
    let before = relay.round_trips();
    let uploads = server.calls("eval");

    // Shared requests are not batched, so each is a separate script call.
    let requests: Vec<_> = (0..100).map(|number| shared(&number.to_string(), 1, 0)).collect();
    join_all(requests.iter().map(|request| expect_granted(&backend, request))).await;

    let round_trips = relay.round_trips() - before;
    assert!(round_trips < 20, "{round_trips}");
    assert_eq!(server.calls("eval") - uploads, 1);
}

#[tokio::test]
async fn inspect_does_not_overtake_release_after_script_flush() {
    let (server, backend) = fixture().await;
    let request = exclusive("k");
    expect_granted(&backend, &request).await;
    backend.inspect(request.key()).await.unwrap();

    server.command(&["SCRIPT", "FLUSH"]);
    // This reloads the script of `inspect`, but not that of `release`.
    backend.inspect(request.key()).await.unwrap();

    assert_inspect_follows_release(&server, &backend, &request).await;
}

/// The server checks permissions before it looks for the script.
#[tokio::test]
async fn inspect_does_not_overtake_release_after_a_denied_release() {
    let (server, backend) = fixture().await;
    let request = exclusive("k");
    expect_granted(&backend, &request).await;
    server.command(&["SCRIPT", "FLUSH"]);
    backend.inspect(request.key()).await.unwrap();

    server.command(&["ACL", "SETUSER", "default", "-evalsha"]);
    let error = backend.release(request.key(), request.id()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    server.command(&["ACL", "SETUSER", "default", "+evalsha"]);

    assert_inspect_follows_release(&server, &backend, &request).await;
}

async fn assert_inspect_follows_release(
    server: &RedisServer,
    backend: &RedisBackend,
    request: &AcquireRequest,
) {
    server.pause();
    let mut both =
        join(backend.release(request.key(), request.id()), backend.inspect(request.key()));
    assert!(futures::poll!(&mut both).is_pending());
    // The backend's thread writes both requests before it fires a timer.
    backend.runtime().sleep(Duration::from_millis(5)).await;

    server.resume();
    assert!(!both.await.1.unwrap().is_locked());
}

#[tokio::test]
async fn foreign_value_is_named_in_errors_and_left_unchanged() {
    let (server, backend) = fixture().await;
    server.command(&["SET", "lh:{text}", "somebody else's"]);
    server.command(&["RPUSH", "lh:{list}", "a"]);
    server.command(&["SET", "lh:{almost}", "lh1 - but not quite"]);

    let request = AcquireRequest::for_keys([key("fine"), key("list")], id(), long_ttl()).unwrap();
    let error = backend.try_acquire(&request).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Foreign, "{error}");
    assert!(error.to_string().contains("lh:{list}"), "{error}");

    for name in ["text", "list", "almost"] {
        let before = server.command(&["DUMP", &format!("lh:{{{name}}}")]);
        let key = key(name);

        let errors = [
            backend.try_acquire(&exclusive(name)).await.unwrap_err(),
            backend.try_acquire(&shared(name, 1, 2)).await.unwrap_err(),
            backend.extend(&key, id(), long_ttl()).await.unwrap_err(),
            backend.release(&key, id()).await.unwrap_err(),
            backend.inspect(&key).await.unwrap_err(),
        ];

        for error in errors {
            assert_eq!(error.kind(), ErrorKind::Foreign, "{error}");
            assert_eq!(error.effect(), leasehold::Effect::None, "{error}");
            assert!(error.to_string().contains(name), "{error}");
        }
        assert_eq!(server.command(&["DUMP", &format!("lh:{{{name}}}")]), before);
    }
}

#[tokio::test]
async fn keys_with_special_characters_do_not_collide() {
    let (server, backend) = fixture().await;
    let names = [
        "a", "a}:t", "{a}", "}a", "a:t", "a*", "a?", "[a]", "a\\", "100%", "100%25", "ключ", "a b",
    ];

    for name in names {
        expect_granted(&backend, &exclusive(name)).await;
        expect_granted(&backend, &shared(&format!("shared {name}"), 1, 2)).await;
    }

    for name in names {
        expect_held(&backend, &exclusive(name)).await;
        assert_eq!(backend.inspect(&key(name)).await.unwrap().leases.len(), 1);
    }
    // An exclusive lease takes one Redis key, and a shared lease takes three.
    assert_eq!(server.names().len(), names.len() * 4 + 1, "including the token floor");
}

#[tokio::test]
async fn prefixes_isolate_equal_keys() {
    let server = RedisServer::start();
    let one = without_recovery(&server).prefix("one").connect().await.unwrap();
    let two = without_recovery(&server).prefix("two").connect().await.unwrap();

    expect_granted(&one, &exclusive("k")).await;
    expect_granted(&two, &exclusive("k")).await;
    assert_eq!(server.names(), ["one:floor", "one:{k}", "two:floor", "two:{k}"]);
}

/// Clients of one server may differ in their `tombstone_ttl`.
#[tokio::test]
async fn shorter_tombstone_ttl_does_not_shorten_a_longer_one() {
    let (server, short_backend) = fixture().await;
    let long_backend =
        without_recovery(&server).tombstone_ttl(Duration::from_secs(600)).connect().await.unwrap();
    let pttl = || server.command(&["PTTL", "lh:{k}:t"]).int();

    short_backend.release(&key("k"), id()).await.unwrap();
    let short = pttl();

    long_backend.release(&key("k"), id()).await.unwrap();
    let long = pttl();

    short_backend.release(&key("k"), id()).await.unwrap();
    assert!(
        short < long / 2 && pttl() > long / 2,
        "{short} ms, then {long} ms, then {} ms",
        pttl()
    );
}
