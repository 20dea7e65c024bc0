//! Tests the results that callers get during and after a server outage.

use std::{thread, time::Duration};

use leasehold::{Effect, ErrorKind, LockBackend as _, Locker, Release, backend::Acquire};
use leasehold_redis::RedisBackend;

use crate::support::{
    RedisServer, Relay, defaults, eventually, exclusive, expect_granted, key, process::Process,
    registered_count, server::until, wait_until_granted, without_recovery,
};

/// Applies `action` to the server after a delay, on another thread.
fn after_delay(
    mut server: RedisServer,
    action: impl FnOnce(&mut RedisServer) + Send + 'static,
) -> thread::JoinHandle<RedisServer> {
    thread::spawn(move || {
        #[allow(clippy::disallowed_methods, reason = "the length of the outage")]
        thread::sleep(Duration::from_millis(700));
        action(&mut server);
        server
    })
}

/// Kills the server, and waits until the backend has noticed and stopped writing to it.
async fn kill_and_wait_for_disconnect(server: &mut RedisServer, backend: &RedisBackend) {
    server.kill();
    // The backend's thread reads its sockets before the first timer fires, and runs the woken tasks
    // before the second.
    for _ in 0..2 {
        backend.runtime().sleep(Duration::from_millis(5)).await;
    }
}

/// `try_acquire` has time to wait for a connection, and then for its response.
#[tokio::test]
async fn restart_within_response_timeout_causes_no_error() {
    let mut server = RedisServer::start();
    let backend = defaults(server.url()).connect().await.unwrap();
    let lease = exclusive("mine");
    expect_granted(&backend, &lease).await;

    kill_and_wait_for_disconnect(&mut server, &backend).await;
    let starting = after_delay(server, RedisServer::start_again);
    let request = exclusive("k");
    backend.try_acquire(&request).await.unwrap();
    wait_until_granted(&backend, &request).await;

    // The server restarted empty, so this lease must have been reclaimed.
    assert_eq!(backend.release(lease.key(), lease.id()).await.unwrap(), Release::Released);
    drop(starting.join().unwrap());
}

#[tokio::test]
async fn wait_survives_a_server_pause() {
    let server = RedisServer::start();
    let timeout = Duration::from_millis(300);
    let config = defaults(server.url()).response_timeout(timeout).connection_timeout(timeout);
    let locker = Locker::new(config.connect().await.unwrap());
    drop(locker.lock("warm").await.unwrap());

    server.pause();
    let waiting = locker.lock("k").wait(Duration::from_secs(20)).acquire();
    let resuming = after_delay(server, |server| server.resume());
    let guard = waiting.await.unwrap();
    guard.release().await.unwrap();
    drop(resuming.join().unwrap());
}

#[tokio::test]
async fn wait_on_a_dead_server_fails_at_its_deadline_with_the_cause() {
    let mut server = RedisServer::start();
    let backend =
        defaults(server.url()).response_timeout(Duration::from_millis(100)).connect().await;
    let backend = backend.unwrap();
    kill_and_wait_for_disconnect(&mut server, &backend).await;

    let clock = backend.runtime().clone();
    let deadline = clock.now() + Duration::from_secs(1);
    let error = backend.acquire(&exclusive("k"), deadline).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error:?}");
    assert!(error.to_string().contains("listens"), "{error:?}");
    assert!(clock.now() >= deadline && clock.now().since(deadline) < Duration::from_secs(5));
}

/// Otherwise a caller would skip its work, assuming that another process is doing it.
#[test]
fn an_outage_is_never_reported_as_contention() {
    let server = RedisServer::start();
    let config = |server| without_recovery(server).ticket_ttl(Duration::from_millis(300));
    let holder = Process::start(config(&server));
    let waiter = Process::start(config(&server));
    let held = exclusive("k");
    holder.run(expect_granted(&*holder.backend, &held));

    let waiting = waiter.spawn_acquire(&exclusive("k"), Duration::from_secs(2));
    until("the waiter is queued", || {
        waiter.run_for(Duration::from_millis(5));
        !holder.run(holder.backend.inspect(held.key())).unwrap().waiters.is_empty()
    });

    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    let error = waiter.join(waiting).unwrap_err();
    assert_eq!(
        (error.kind(), error.effect(), error.code()),
        (ErrorKind::Unavailable, Effect::None, Some("OOM")),
        "{error:?}"
    );

    // After the outage, contention is reported as contention again.
    server.command(&["CONFIG", "SET", "maxmemory", "0"]);
    let waiting = waiter.spawn_acquire(&exclusive("k"), Duration::from_millis(300));
    assert!(matches!(waiter.join(waiting), Ok(Acquire::TimedOut(_))));
}

/// The symlink simulates a DNS name that moves after the old server has stopped.
#[tokio::test]
async fn address_is_resolved_again_after_the_old_server_stops() {
    let mut old = RedisServer::start();
    let new = RedisServer::start();
    let folder = tempfile::tempdir().unwrap();
    let address = folder.path().join("primary");
    let point_to = |server: &RedisServer| {
        let _may_not_exist = std::fs::remove_file(&address);
        std::os::unix::fs::symlink(server.url().replace("redis+unix://", ""), &address).unwrap();
    };

    point_to(&old);
    let url = format!("redis+unix://{}", address.display());
    let locker = Locker::new(RedisBackend::builder(url).connect().await.unwrap());
    drop(locker.lock("before").await.unwrap());

    old.kill();
    point_to(&new);
    let _guard = locker.lock("after").await.unwrap();
    assert!(new.names().contains(&"lh:{after}".to_owned()));
}

#[tokio::test]
async fn shutdown_reports_a_sign_off_that_outlasts_its_timeout() {
    for paused in [false, true] {
        let mut server = RedisServer::start();
        let url = server.url();
        let backend = RedisBackend::builder(url).connect().await.unwrap();
        let locker = Locker::new(backend);

        let other = Locker::new(defaults(server.url()).connect().await.unwrap());
        let _leading = other.acquire("leader").await.unwrap();
        let candidate = tokio::spawn(locker.lock("leader").wait_forever().acquire());
        eventually("the waiter is registered too", async || registered_count(&server) == 2).await;

        if paused {
            server.pause();
        } else {
            server.kill();
        }

        let started = locker.runtime().now();
        let report = locker.shutdown(Duration::from_secs(2)).await;
        let took = locker.runtime().now().since(started);
        assert!((2..5).contains(&took.as_secs()), "{took:?}");
        assert!(report.taken_away.is_empty() && !report.is_clean());
        assert_eq!(candidate.await.unwrap().unwrap_err().kind(), ErrorKind::Closed);

        let cause = report.sign_off_error.unwrap();
        assert!(cause.contains(if paused { "no answer" } else { "connect" }), "{cause}");
    }
}

#[tokio::test]
async fn shutdown_of_an_unregistered_process_does_not_wait_for_the_server() {
    let mut server = RedisServer::start();
    let locker = Locker::new(RedisBackend::connect(server.url()).await.unwrap());
    locker.acquire("k").await.unwrap().finish().await.unwrap();
    eventually("the idle process leaves the registry", async || {
        server.command(&["EXISTS", "lh:here"]).int() == 0
    })
    .await;
    // This response follows that of the heartbeat.
    assert!(!locker.is_locked("k").await.unwrap());
    server.kill();

    let started = locker.runtime().now();
    assert!(locker.shutdown(Duration::from_secs(10)).await.is_clean());
    assert!(locker.runtime().now().since(started) < Duration::from_secs(5));
}

/// The kernel closes a connection to a lost host only after the response timeout. That delay must
/// not be mistaken for a slow server, which would get only one connection attempt.
#[tokio::test(flavor = "multi_thread")]
async fn reconnect_to_a_silent_server_is_attempted_every_second() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let backend = defaults(relay.url()).connect().await.unwrap();

    relay.partition();
    backend.inspect(&key("k")).await.unwrap_err();
    backend.runtime().sleep(Duration::from_millis(200)).await;

    let before = relay.connections();
    let started = backend.runtime().now();
    relay.disconnect();
    eventually("three attempts are made", async || relay.connections() >= before + 3).await;
    let took = backend.runtime().now().since(started);
    assert!(took < Duration::from_secs(4), "{took:?}");
}

/// A release would leave a tombstone, and a long outage would leave thousands.
#[tokio::test]
async fn wait_that_is_cancelled_before_it_is_sent_is_not_released() {
    let mut server = RedisServer::start();
    let backend = without_recovery(&server).connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    server.kill();
    locker.try_acquire("other").await.unwrap_err();

    let mut wait = Box::pin(locker.lock("cancelled").acquire());
    assert!(futures::poll!(&mut wait).is_pending());
    drop(wait);

    server.start_again();
    wait_until_granted(&backend, &exclusive("other")).await;
    // A shutdown waits for the releases of cancelled requests.
    let _report = locker.shutdown(Duration::from_secs(20)).await;
    assert_eq!(server.names().iter().find(|name| name.contains("cancelled")), None);
}
