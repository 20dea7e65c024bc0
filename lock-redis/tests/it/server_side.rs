//! What stands on the server, and what an operation costs there.

use std::time::Duration;

use futures::future::{join, join_all};
use leasehold::{Downgrade, ErrorKind, Extension, LockBackend, Ttl, backend::AcquireRequest};

use crate::support::{
    RedisServer, Relay, exclusive, expect_granted, expect_held, fixture, id, key, long_ttl, shared,
    ttl_ms, without_recovery, without_recovery_at,
};

/// Every name has a time to live, and it is at least `least`.
fn all_expire(server: &RedisServer, after: &str, least: Duration) {
    for name in server.names() {
        let left = server.command(&["PTTL", &name]).int();
        let least =
            if name.ends_with(":t") { 1 } else { i64::try_from(least.as_millis()).unwrap() };
        assert!(left >= least, "{name} has {left} ms after {after}");
    }
}

#[tokio::test]
async fn every_structure_expires_and_outlives_its_leases_after_every_operation() {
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
        let check = async |after: &str| {
            for key in request.keys() {
                let leases = backend.inspect(key).await.unwrap().leases;
                let longest = leases.iter().map(|lease| lease.remaining).max().unwrap_or_default();
                let of_key = |name: &&String| name.contains(&format!("{{{key}}}"));
                for name in server.names().iter().filter(of_key).filter(|it| !it.ends_with(":t")) {
                    let left = u128::try_from(server.command(&["PTTL", name]).int()).unwrap();
                    assert!(left > longest.as_millis(), "{name} has {left} ms after {after}");
                }
            }
            all_expire(&server, after, Duration::from_millis(1));
        };
        expect_granted(&backend, request).await;
        check("acquire").await;
        expect_granted(&backend, request).await;
        check("acquire again").await;
        let other = exclusive(request.key().as_str());
        expect_held(&backend, &other).await;
        check("a try in vain").await;
        if let Ok(beside) = AcquireRequest::new(request.key().clone(), id(), ttl_ms(10))
            .with_mode(request.mode(), 1)
        {
            let _beside = backend.try_acquire(&beside).await.unwrap();
            check("a shorter one beside it").await;
        }
        let extended = backend.extend(request.key(), request.id(), long_ttl()).await.unwrap();
        assert_eq!(extended, Extension::Extended);
        check("extend").await;
        for key in request.keys() {
            let downgraded = backend.downgrader().unwrap().downgrade(key, request.id()).await;
            assert_eq!(downgraded.is_ok(), request.mode().is_exclusive());
        }
        check("downgrade").await;
        backend.release(request.key(), id()).await.unwrap();
        check("a release of nothing").await;
        for key in request.keys() {
            backend.release(key, request.id()).await.unwrap();
        }
        check("release").await;
        backend.inspect(request.key()).await.unwrap();
        check("inspect").await;
    }
}

#[tokio::test]
async fn an_operation_is_one_command() {
    let (server, backend) = fixture().await;
    let request = exclusive("k");
    // The first call of each script may be sent twice: the server does not know it yet.
    let warm = exclusive("warm");
    expect_granted(&backend, &warm).await;
    let _known = backend.extend(&key("warm"), warm.id(), long_ttl()).await.unwrap();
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
    let own = ["config", "config|resetstat", "info"];
    // Servers without script flags are asked for a write that changes nothing.
    called.retain(|command| !own.contains(command) && *command != "del");
    assert_eq!(called, ["evalsha", "get", "pexpire", "set", "setrange", "time"], "{called:?}");
}

#[tokio::test]
async fn a_downgrade_is_one_command() {
    let (server, backend) = fixture().await;
    let downgrader = backend.downgrader().unwrap();
    // The server does not know the script yet.
    let _known = downgrader.downgrade(&key("warm"), id()).await.unwrap();
    let writer = exclusive("k");
    expect_granted(&backend, &writer).await;
    server.command(&["CONFIG", "RESETSTAT"]);
    let downgraded = downgrader.downgrade(&key("k"), writer.id()).await;
    assert_eq!(downgraded.unwrap(), Downgrade::Downgraded);
    assert_eq!(server.calls("evalsha"), 1);
}

#[tokio::test]
async fn an_uncontended_pair_is_eight_commands_inside_the_scripts() {
    let (server, backend) = fixture().await;
    // The second finds the record of the first, and does not read the floor.
    for _ in 0..2 {
        let request = exclusive("k");
        server.command(&["CONFIG", "RESETSTAT"]);
        expect_granted(&backend, &request).await;
        backend.release(&key("k"), request.id()).await.unwrap();
    }
    let inside = ["time", "get", "set", "pexpire", "setrange"].map(|command| server.calls(command));
    // A server without script flags is asked for a write that changes nothing, once per script.
    let old = server.info("server", "redis_version").unwrap().starts_with("6.");
    assert_eq!(inside, [2, 2, 2, 1, if old { 3 } else { 1 }]);
}

#[tokio::test]
async fn connecting_without_a_quarantine_stores_nothing() {
    let (server, _backend) = fixture().await;
    assert_eq!(server.info("persistence", "rdb_changes_since_last_save").unwrap(), "0");
}

#[tokio::test]
async fn scripts_are_loaded_again_after_they_were_flushed() {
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
async fn scripts_in_flight_at_a_flush_are_sent_again_together() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let backend = without_recovery_at(relay.url()).connect().await.unwrap();
    expect_granted(&backend, &shared("first", 1, 0)).await;
    server.command(&["SCRIPT", "FLUSH"]);
    relay.delay(Duration::from_millis(5));
    let (before, texts) = (relay.round_trips(), server.calls("eval"));
    // Each is a script of its own.
    let requests: Vec<_> = (0..100).map(|number| shared(&number.to_string(), 1, 0)).collect();
    join_all(requests.iter().map(|request| expect_granted(&backend, request))).await;
    let round_trips = relay.round_trips() - before;
    assert!(round_trips < 20, "{round_trips}");
    assert_eq!(server.calls("eval") - texts, 1);
}

#[tokio::test]
async fn a_read_does_not_overtake_a_release_after_a_flush() {
    let (server, backend) = fixture().await;
    let request = exclusive("k");
    expect_granted(&backend, &request).await;
    backend.inspect(request.key()).await.unwrap();
    server.command(&["SCRIPT", "FLUSH"]);
    // The server knows this script again, but not that of the release.
    backend.inspect(request.key()).await.unwrap();
    server.pause();
    let mut both =
        join(backend.release(request.key(), request.id()), backend.inspect(request.key()));
    assert!(futures::poll!(&mut both).is_pending());
    // The backend's thread writes both before it fires a timer.
    backend.runtime().sleep(Duration::from_millis(5)).await;
    server.resume();
    assert!(!both.await.1.unwrap().is_locked());
}

#[tokio::test]
async fn a_foreign_value_is_named_and_left_as_it_is() {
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
async fn awkward_keys_do_not_collide() {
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
    assert_eq!(server.names().len(), names.len() * 4 + 1, "and the floor");
}

#[tokio::test]
async fn prefixes_are_apart() {
    let server = RedisServer::start();
    let one = without_recovery(&server).prefix("one").connect().await.unwrap();
    let two = without_recovery(&server).prefix("two").connect().await.unwrap();
    expect_granted(&one, &exclusive("k")).await;
    expect_granted(&two, &exclusive("k")).await;
    assert_eq!(server.names(), ["one:floor", "one:{k}", "two:floor", "two:{k}"]);
}

#[tokio::test]
async fn a_record_is_kept_for_as_long_as_was_asked_for() {
    let server = RedisServer::start();
    let days = Duration::from_secs(2 * 24 * 3_600);
    let backend = without_recovery(&server).retention(days).connect().await.unwrap();
    let request = exclusive("k");
    expect_granted(&backend, &request).await;
    backend.release(&key("k"), request.id()).await.unwrap();
    all_expire(&server, "a release", days);
}

/// Services differ in their settings, and each remembers what it gave up for its own time.
#[tokio::test]
async fn a_shorter_tombstone_does_not_cut_a_longer_one_short() {
    let (server, hasty) = fixture().await;
    let patient =
        without_recovery(&server).tombstone_ttl(Duration::from_secs(600)).connect().await.unwrap();
    let left = || server.command(&["PTTL", "lh:{k}:t"]).int();
    hasty.release(&key("k"), id()).await.unwrap();
    let short = left();
    patient.release(&key("k"), id()).await.unwrap();
    let long = left();
    hasty.release(&key("k"), id()).await.unwrap();
    assert!(
        short < long / 2 && left() > long / 2,
        "{short} ms, then {long} ms, then {} ms",
        left()
    );
}
