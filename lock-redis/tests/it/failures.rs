//! Tests the error kind and `Effect` of failures in the network and on the server.

use std::{error::Error as _, time::Duration};

use futures::future::join_all;
use leasehold::{Effect, Error, ErrorKind, Extension, LockBackend, Release, backend::AdminBackend};

use crate::support::{
    self, RedisServer, defaults, exclusive, expect_granted, fixture, key, long_ttl, server::until,
    shared, wait_until_granted, without_recovery,
};

/// Returns the `Display` and `Debug` output of an error and of all its sources.
fn all_text(error: &Error) -> String {
    let mut text = format!("{error} {error:?}");
    let mut source = error.source();
    while let Some(inner) = source {
        text.push_str(&format!(" {inner} {inner:?}"));
        source = inner.source();
    }
    text
}

#[tokio::test]
async fn replica_is_unavailable_until_promoted() {
    let primary = RedisServer::start();
    let replica = RedisServer::replica_of(&primary);
    let backend = defaults(replica.url()).connect().await.unwrap();
    let request = exclusive("k");

    let errors = [
        backend.try_acquire(&request).await.map(drop).unwrap_err(),
        backend.try_acquire(&shared("k", 1, 2)).await.map(drop).unwrap_err(),
        backend.release(&key("k"), request.id()).await.map(drop).unwrap_err(),
        backend.extend(&key("k"), request.id(), long_ttl()).await.map(drop).unwrap_err(),
        backend.inspect(&key("k")).await.map(drop).unwrap_err(),
    ];
    for error in errors {
        assert_eq!(
            (error.kind(), error.effect(), error.code()),
            (ErrorKind::Unavailable, Effect::None, Some("READONLY")),
            "{error:?}"
        );
    }

    // After the promotion, the backend reconnects.
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    wait_until_granted(&backend, &request).await;
}

#[tokio::test]
async fn oom_rejects_acquire_but_allows_extend_and_release() {
    let (server, backend) = fixture().await;
    let leases = [exclusive("mine"), shared("shared", 1, 2)];
    for request in &leases {
        expect_granted(&backend, request).await;
        let extended = backend.extend(request.key(), request.id(), long_ttl()).await.unwrap();
        assert_eq!(extended, Extension::Extended);
    }

    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    let error = backend.try_acquire(&exclusive("new")).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.effect(), error.code()),
        (ErrorKind::Unavailable, Effect::None, Some("OOM")),
        "{error:?}"
    );

    for request in &leases {
        let key = request.key();
        let id = request.id();
        let extended = backend.extend(key, id, support::ttl_ms(90_000)).await.unwrap();
        assert_eq!(extended, Extension::Extended);
        assert!(backend.inspect(key).await.unwrap().is_locked());
        assert_eq!(backend.release(key, id).await.unwrap(), Release::Released);
        assert_eq!(backend.release(key, id).await.unwrap(), Release::NotHeld);
    }
    assert_eq!(server.try_command(&["GET", "lh:{new}"]), support::resp::Reply::Nil);
}

#[tokio::test]
async fn loading_server_is_unavailable() {
    let mut server = RedisServer::start_with(&["--rdbcompression", "no"]);
    // These timeouts are shorter than the time that loading takes.
    let second = Duration::from_secs(1);
    let config = defaults(server.url()).response_timeout(second).connection_timeout(second);
    let backend = config.connect().await.unwrap();

    // A loading server serves its clients once per 2 MB that it reads.
    for number in 0..200 {
        server.command(&["SET", &format!("fill:{number}"), &"x".repeat(200_000)]);
    }
    server.command(&["SAVE"]);

    server.kill();
    server.start_again_with(&["--key-load-delay", "20000"]);

    let error = loop {
        match backend.try_acquire(&exclusive("k")).await {
            // The request was sent to the server that was killed.
            Err(error) if error.effect() == Effect::Unknown => {}
            // The last completed connection attempt was made before the restart.
            Err(error) if error.to_string().contains("no server listens there") => {}
            other => break other.map(drop).unwrap_err(),
        }
    };
    assert_eq!(
        (error.kind(), error.effect(), error.code()),
        (ErrorKind::Unavailable, Effect::None, Some("LOADING")),
        "{error:?}"
    );
}

#[tokio::test]
async fn the_backend_reconnects_after_the_server_restarts() {
    let mut server = RedisServer::start();
    let backend = defaults(server.url()).connect().await.unwrap();
    expect_granted(&backend, &exclusive("before")).await;

    server.restart_empty();
    let mut failures = 0;
    while let Err(error) = backend.try_acquire(&exclusive("after")).await {
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        failures += 1;
    }

    // Only the request that detects the closed connection may fail.
    assert!(failures <= 1, "{failures}");
    wait_until_granted(&backend, &exclusive("more")).await;
}

#[tokio::test]
async fn calls_fail_fast_with_the_os_error_while_the_server_is_down() {
    let mut server = RedisServer::start();
    let backend = defaults(server.url()).connect().await.unwrap();

    server.kill();
    let clock = support::runtime();
    let started = clock.now();
    let mut last_error = None;
    for _ in 0..5 {
        last_error = backend.try_acquire(&exclusive("k")).await.err();
    }

    let error = last_error.unwrap();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
    assert!(all_text(&error).contains("os error"), "{}", all_text(&error));
    // Five calls that each waited for the connection timeout would take 25 s.
    assert!(clock.now().since(started) < Duration::from_secs(15));

    server.start_again();
    wait_until_granted(&backend, &exclusive("k")).await;
}

/// Runs `calls` while the server is paused. Tokio's clock skips ahead to each timeout, so the test
/// needs no short timeouts that other requests could miss.
async fn with_paused_server<T>(server: &RedisServer, calls: impl Future<Output = T>) -> T {
    server.pause();
    tokio::time::pause();
    let output = calls.await;
    tokio::time::resume();
    server.resume();
    output
}

/// Waits until a single-lane backend has closed its replaced connections, and returns the client id
/// of the remaining one.
fn wait_for_connection_id(server: &RedisServer) -> String {
    let mut ids = Vec::new();
    until("one connection is left", || {
        let id = |client: String| client.split(' ').next().unwrap().to_owned();
        // Skip probes, which have no name. The backend can't close them while this thread blocks.
        let is_named = |client: &String| !client.contains(" name= ");
        ids = support::connections(server).into_iter().filter(is_named).map(id).collect();
        ids.len() == 1
    });
    ids.remove(0)
}

#[tokio::test]
async fn timeout_has_unknown_effect_and_release_cleans_up() {
    let server = RedisServer::start();
    let backend =
        without_recovery(&server).runtime(support::runtime()).lanes(1).connect().await.unwrap();
    expect_granted(&backend, &exclusive("warm")).await;

    for is_long in [false, true, false, true] {
        let request = exclusive("k");
        let before = wait_for_connection_id(&server);

        with_paused_server(&server, async {
            let error = backend.try_acquire(&request).await.unwrap_err();
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
            assert!(error.to_string().contains("the server is slow or unreachable"), "{error}");
            if is_long {
                // After this much silence, a connection is replaced even if the whole server hangs.
                backend.runtime().sleep(Duration::from_secs(32)).await;
            }
        })
        .await;

        backend.release(&key("k"), request.id()).await.unwrap();
        // After a long silence, the release uses a different connection than the acquire.
        assert_eq!(wait_for_connection_id(&server) != before, is_long);
        assert!(!backend.inspect(&key("k")).await.unwrap().is_locked());

        let error = backend.try_acquire(&request).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::IdReused, "{error}");
    }
}

#[tokio::test]
async fn scripts_that_are_sent_together_time_out_together() {
    let server = RedisServer::start();
    let timeout = Duration::from_secs(20);
    let config = without_recovery(&server).runtime(support::runtime()).response_timeout(timeout);
    let backend = config.lanes(1).connect().await.unwrap();
    expect_granted(&backend, &shared("warm", 1, 0)).await;

    // Shared requests are not batched, so each is a separate script call.
    let requests = ["a", "b", "c", "d"].map(|name| shared(name, 1, 0));
    let started = backend.runtime().now();
    let results = with_paused_server(
        &server,
        join_all(requests.iter().map(|request| backend.try_acquire(request))),
    )
    .await;

    assert!(results.iter().all(Result::is_err), "{results:?}");
    let took = backend.runtime().now().since(started);
    assert!(took < timeout * 2, "{took:?}");
}

#[tokio::test]
async fn release_cleans_up_after_a_cancelled_try_acquire() {
    let (_server, backend) = fixture().await;
    expect_granted(&backend, &exclusive("k2")).await;

    for polls in 0..6 {
        let request = exclusive("k");
        let mut call = Box::pin(backend.try_acquire(&request));
        for _ in 0..polls {
            if futures::poll!(&mut call).is_ready() {
                break;
            }
            tokio::task::yield_now().await;
        }
        drop(call);

        backend.release(&key("k"), request.id()).await.unwrap();
        assert!(!backend.inspect(&key("k")).await.unwrap().is_locked());

        let error = backend.try_acquire(&request).await.map(drop).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::IdReused);
    }
}

#[tokio::test]
async fn id_of_a_timed_out_acquire_gets_a_tombstone() {
    let server = RedisServer::start();
    let timeout = Duration::from_millis(500);
    let backend = without_recovery(&server)
        .response_timeout(timeout)
        .connection_timeout(timeout * 5)
        .connect()
        .await;
    let backend = backend.unwrap();

    // Load the script, so that the resumed server runs the acquire instead of replying `NOSCRIPT`.
    expect_granted(&backend, &exclusive("warm")).await;

    for hold in [Duration::ZERO, Duration::from_micros(1)] {
        let name = format!("held for {hold:?}");
        let request = exclusive(&name).with_min_hold(hold).unwrap();
        if !hold.is_zero() {
            expect_granted(&backend, &request).await;
        }

        server.pause();
        backend.try_acquire(&request).await.unwrap_err();
        server.resume();
        until("the server responds", || server.try_command(&["PING"]).text() == "PONG");

        let released = backend.release(&key(&name), request.id()).await.unwrap();
        assert_eq!(released, Release::Released, "the timed-out acquire was granted");

        // Push the id out of the record, which stores the last four.
        for _ in 0..5 {
            let other = exclusive(&name);
            expect_granted(&backend, &other).await;
            backend.release(&key(&name), other.id()).await.unwrap();
        }
        let error = backend.try_acquire(&request).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::IdReused, "{error}");
    }
}

#[tokio::test]
async fn min_hold_applies_only_if_the_caller_received_the_grant() {
    let (server, backend) = support::fixture_on_test_executor().await;
    expect_granted(&backend, &exclusive("warm")).await;

    for received in [false, true] {
        let request = exclusive("k").with_min_hold(Duration::from_secs(30)).unwrap();
        if received {
            expect_granted(&backend, &request).await;
        }

        with_paused_server(&server, backend.try_acquire(&request)).await.unwrap_err();
        let released = backend.release(&key("k"), request.id()).await.unwrap();
        assert_eq!(released, Release::Released, "the acquire was granted, received: {received}");
        assert_eq!(backend.inspect(&key("k")).await.unwrap().is_locked(), received);

        // The id stays rejected after other leases have pushed it out of the record.
        backend.revoke(&key("k")).await.unwrap();
        for _ in 0..5 {
            let other = exclusive("k");
            expect_granted(&backend, &other).await;
            backend.release(&key("k"), other.id()).await.unwrap();
        }
        let error = backend.try_acquire(&request).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::IdReused, "received: {received}");
    }
}

#[tokio::test]
async fn min_hold_does_not_apply_to_a_cancelled_acquire() {
    let (server, backend) = fixture().await;
    expect_granted(&backend, &exclusive("warm")).await;
    let request = exclusive("k").with_min_hold(Duration::from_secs(30)).unwrap();
    let deadline = backend.runtime().now() + Duration::from_secs(20);

    server.pause();
    let mut call = Box::pin(backend.acquire(&request, deadline));
    for _ in 0..200 {
        assert!(futures::poll!(&mut call).is_pending());
        tokio::task::yield_now().await;
    }
    server.resume();
    until("the server grants the lease", || server.command(&["EXISTS", "lh:{k}"]).int() == 1);

    drop(call);
    // This release races with the backend's own cleanup, and either may win.
    backend.release(&key("k"), request.id()).await.unwrap();
    assert!(!backend.inspect(&key("k")).await.unwrap().is_locked());
}
