//! What goes wrong on the way to the server, on it, and on the way back; and that each says its
//! effect.

use std::{error::Error as _, time::Duration};

use futures::future::join_all;
use leasehold::{Effect, Error, ErrorKind, Extension, LockBackend, Release, backend::AdminBackend};

use crate::support::{
    self, RedisServer, defaults, exclusive, expect_granted, fixture, key, long_ttl, server::until,
    shared, wait_until_granted, without_recovery,
};

/// Everything an error can show.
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
async fn a_replica_is_unavailable_not_held() {
    let primary = RedisServer::start();
    let replica = RedisServer::replica_of(&primary);
    let backend = defaults(replica.url()).connect().await.unwrap();
    let mine = exclusive("k");
    let errors = [
        backend.try_acquire(&mine).await.map(drop).unwrap_err(),
        backend.try_acquire(&shared("k", 1, 2)).await.map(drop).unwrap_err(),
        backend.release(&key("k"), mine.id()).await.map(drop).unwrap_err(),
        backend.extend(&key("k"), mine.id(), long_ttl()).await.map(drop).unwrap_err(),
        backend.inspect(&key("k")).await.map(drop).unwrap_err(),
    ];
    for error in errors {
        assert_eq!(
            (error.kind(), error.effect(), error.code()),
            (ErrorKind::Unavailable, Effect::None, Some("READONLY")),
            "{error:?}"
        );
    }
    // Once it is a primary, a new connection serves.
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    wait_until_granted(&backend, &mine).await;
}

#[tokio::test]
async fn without_memory_nothing_is_granted_but_leases_live_on_and_end() {
    let (server, backend) = fixture().await;
    let mine = [exclusive("mine"), shared("shared", 1, 2)];
    for request in &mine {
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
    for request in &mine {
        let (key, id) = (request.key(), request.id());
        let extended = backend.extend(key, id, support::ttl_ms(90_000)).await.unwrap();
        assert_eq!(extended, Extension::Extended);
        assert!(backend.inspect(key).await.unwrap().is_locked());
        assert_eq!(backend.release(key, id).await.unwrap(), Release::Released);
        assert_eq!(backend.release(key, id).await.unwrap(), Release::NotHeld);
    }
    assert_eq!(server.try_command(&["GET", "lh:{new}"]), support::resp::Reply::Nil);
}

#[tokio::test]
async fn a_server_that_still_loads_is_unavailable() {
    let mut server = RedisServer::start_with(&["--rdbcompression", "no"]);
    // It loads for longer than this waits.
    let second = Duration::from_secs(1);
    let config = defaults(server.url()).response_timeout(second).connection_timeout(second);
    let backend = config.connect().await.unwrap();
    // While it loads, it looks at its clients every 2 MB.
    for number in 0..200 {
        server.command(&["SET", &format!("fill:{number}"), &"x".repeat(200_000)]);
    }
    server.command(&["SAVE"]);
    server.kill();
    server.start_again_with(&["--key-load-delay", "20000"]);
    let error = loop {
        match backend.try_acquire(&exclusive("k")).await {
            // One copy went to the server that was killed.
            Err(error) if error.effect() == Effect::Unknown => {}
            // The last attempt to connect that has ended is from before the start.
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
    // At most the command that found out.
    assert!(failures <= 1, "{failures}");
    wait_until_granted(&backend, &exclusive("more")).await;
}

#[tokio::test]
async fn while_the_server_is_gone_each_call_fails_at_once_and_says_why() {
    let mut server = RedisServer::start();
    let backend = defaults(server.url()).connect().await.unwrap();
    server.kill();
    let clock = support::runtime();
    let before = clock.now();
    let mut last = None;
    for _ in 0..5 {
        last = backend.try_acquire(&exclusive("k")).await.err();
    }
    let error = last.unwrap();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
    assert!(all_text(&error).contains("os error"), "{}", all_text(&error));
    // Less than a few times the limit for connecting.
    assert!(clock.now().since(before) < Duration::from_secs(15));
    server.start_again();
    wait_until_granted(&backend, &exclusive("k")).await;
}

/// Does this while the server stands still. Time jumps to the end of each wait: no limit has to be
/// short, and whatever else is asked has all of it.
async fn unanswered<T>(server: &RedisServer, calls: impl Future<Output = T>) -> T {
    server.pause();
    tokio::time::pause();
    let done = calls.await;
    tokio::time::resume();
    server.resume();
    done
}

/// The one connection of a backend with a single lane, once those it replaced are closed.
fn connection(server: &RedisServer) -> String {
    let mut ids = Vec::new();
    until("it has one connection", || {
        let id = |client: String| client.split(' ').next().unwrap().to_owned();
        // A probe has no name, and this thread can't close it while it waits here.
        let is_named = |client: &String| !client.contains(" name= ");
        ids = support::connections(server).into_iter().filter(is_named).map(id).collect();
        ids.len() == 1
    });
    ids.remove(0)
}

#[tokio::test]
async fn a_silent_server_makes_the_effect_unknown_and_giving_the_id_up_leaves_nothing() {
    let server = RedisServer::start();
    let backend =
        without_recovery(&server).runtime(support::runtime()).lanes(1).connect().await.unwrap();
    expect_granted(&backend, &exclusive("warm")).await;
    for is_long in [false, true, false, true] {
        let request = exclusive("k");
        let before = connection(&server);
        unanswered(&server, async {
            let error = backend.try_acquire(&request).await.unwrap_err();
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
            assert!(error.to_string().contains("the server is slow or unreachable"), "{error}");
            if is_long {
                // Longer than a connection may be silent, even with its whole server.
                backend.runtime().sleep(Duration::from_secs(32)).await;
            }
        })
        .await;
        backend.release(&key("k"), request.id()).await.unwrap();
        // After a long silence the clean-up travels on another connection than the acquire.
        assert_eq!(connection(&server) != before, is_long);
        assert!(!backend.inspect(&key("k")).await.unwrap().is_locked());
        let error = backend.try_acquire(&request).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::IdReused, "{error}");
    }
}

#[tokio::test]
async fn scripts_that_are_sent_together_time_out_together() {
    let (server, timeout) = (RedisServer::start(), Duration::from_secs(20));
    let config = without_recovery(&server).runtime(support::runtime()).response_timeout(timeout);
    let backend = config.lanes(1).connect().await.unwrap();
    expect_granted(&backend, &shared("warm", 1, 0)).await;
    // Each is a script of its own.
    let requests = ["a", "b", "c", "d"].map(|name| shared(name, 1, 0));
    let started = backend.runtime().now();
    let answers =
        unanswered(&server, join_all(requests.iter().map(|it| backend.try_acquire(it)))).await;
    assert!(answers.iter().all(Result::is_err), "{answers:?}");
    let took = backend.runtime().now().since(started);
    assert!(took < timeout * 2, "{took:?}");
}

#[tokio::test]
async fn a_dropped_call_is_cleaned_up_by_the_release_that_follows_it() {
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
async fn an_id_whose_acquire_went_unanswered_is_remembered_beyond_the_record() {
    let server = RedisServer::start();
    let quick = Duration::from_millis(500);
    let backend = without_recovery(&server)
        .response_timeout(quick)
        .connection_timeout(quick * 5)
        .connect()
        .await;
    let backend = backend.unwrap();
    // The server knows the script: what it finds when it goes on is an acquire, not an unknown
    // digest.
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
        until("the server answers", || server.try_command(&["PING"]).text() == "PONG");
        let released = backend.release(&key(&name), request.id()).await.unwrap();
        assert_eq!(released, Release::Released, "it was granted after all");
        // The record remembers four ids by itself.
        for _ in 0..5 {
            let other = exclusive(&name);
            expect_granted(&backend, &other).await;
            backend.release(&key(&name), other.id()).await.unwrap();
        }
        let error = backend.try_acquire(&request).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::IdReused, "{error}");
    }
}

/// Only who was told that it holds something keeps it for the minimum time.
#[tokio::test]
async fn a_minimum_hold_is_kept_by_who_heard_of_the_grant_alone() {
    let (server, backend) = support::fixture_on_test_executor().await;
    expect_granted(&backend, &exclusive("warm")).await;
    for heard in [false, true] {
        let request = exclusive("k").with_min_hold(Duration::from_secs(30)).unwrap();
        if heard {
            expect_granted(&backend, &request).await;
        }
        unanswered(&server, backend.try_acquire(&request)).await.unwrap_err();
        let released = backend.release(&key("k"), request.id()).await.unwrap();
        assert_eq!(
            released,
            Release::Released,
            "it was granted, granted_after_recovery, heard: {heard}"
        );
        assert_eq!(backend.inspect(&key("k")).await.unwrap().is_locked(), heard);
        // Given up for good: also when the record has forgotten it, which remembers three ids by
        // itself.
        backend.revoke(&key("k")).await.unwrap();
        for _ in 0..5 {
            let other = exclusive("k");
            expect_granted(&backend, &other).await;
            backend.release(&key("k"), other.id()).await.unwrap();
        }
        let error = backend.try_acquire(&request).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::IdReused, "heard: {heard}");
    }
}

#[tokio::test]
async fn a_minimum_hold_does_not_outlast_a_wait_that_was_dropped() {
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
    until("it is granted", || server.command(&["EXISTS", "lh:{k}"]).int() == 1);
    drop(call);
    // Whichever comes first, this or the backend's own cleaning up.
    backend.release(&key("k"), request.id()).await.unwrap();
    assert!(!backend.inspect(&key("k")).await.unwrap().is_locked());
}
