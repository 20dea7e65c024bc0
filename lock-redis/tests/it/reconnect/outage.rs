//! What a caller sees while the server is away, and when it is back.

use std::{thread, time::Duration};

use leasehold::{Effect, ErrorKind, LockBackend as _, Locker, Release, backend::Acquire};
use leasehold_redis::RedisBackend;

use crate::support::{
    RedisServer, Relay, defaults, eventually, exclusive, expect_granted, key, process::Process,
    server::until, wait_until_granted, without_recovery,
};

/// Does this to the server after a while, with everything else going on.
fn later(
    mut server: RedisServer,
    what: impl FnOnce(&mut RedisServer) + Send + 'static,
) -> thread::JoinHandle<RedisServer> {
    thread::spawn(move || {
        #[allow(clippy::disallowed_methods, reason = "for how long the server is away")]
        thread::sleep(Duration::from_millis(700));
        what(&mut server);
        server
    })
}

/// Returns when the backend knows that its server is gone, and so writes nothing to it any more.
async fn kill_noticeably(server: &mut RedisServer, backend: &RedisBackend) {
    server.kill();
    // Its thread reads its sockets before it fires a timer, and runs woken tasks before the next.
    for _ in 0..2 {
        backend.runtime().sleep(Duration::from_millis(5)).await;
    }
}

/// A try has the time to be written, and that of an answer.
#[tokio::test]
async fn a_restart_that_is_shorter_than_an_answer_may_take_goes_unseen() {
    let mut server = RedisServer::start();
    let backend = defaults(server.url()).connect().await.unwrap();
    let mine = exclusive("mine");
    expect_granted(&backend, &mine).await;
    kill_noticeably(&mut server, &backend).await;
    let starting = later(server, RedisServer::start_again);
    let request = exclusive("k");
    backend.try_acquire(&request).await.unwrap();
    wait_until_granted(&backend, &request).await;
    // It had nothing stored, so this lease was reclaimed.
    assert_eq!(backend.release(mine.key(), mine.id()).await.unwrap(), Release::Released);
    drop(starting.join().unwrap());
}

#[tokio::test]
async fn a_waiter_outlasts_a_server_that_stands_still() {
    let server = RedisServer::start();
    let short = Duration::from_millis(300);
    let config = defaults(server.url()).response_timeout(short).connection_timeout(short);
    let locker = Locker::new(config.connect().await.unwrap());
    drop(locker.lock("warm").await.unwrap());
    server.pause();
    let waiting = locker.lock("k").wait(Duration::from_secs(20)).acquire();
    let resuming = later(server, |server| server.resume());
    let guard = waiting.await.unwrap();
    guard.release().await.unwrap();
    drop(resuming.join().unwrap());
}

#[tokio::test]
async fn a_wait_that_never_reaches_the_server_ends_at_its_deadline_and_says_why() {
    let mut server = RedisServer::start();
    let backend =
        defaults(server.url()).response_timeout(Duration::from_millis(100)).connect().await;
    let backend = backend.unwrap();
    kill_noticeably(&mut server, &backend).await;
    let clock = backend.runtime().clone();
    let deadline = clock.now() + Duration::from_secs(1);
    let error = backend.acquire(&exclusive("k"), deadline).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error:?}");
    assert!(error.to_string().contains("listens"), "{error:?}");
    assert!(clock.now() >= deadline && clock.now().since(deadline) < Duration::from_secs(5));
}

/// Else work is skipped because "somebody else does it", though nobody can.
#[test]
fn an_outage_is_never_reported_as_contention() {
    let server = RedisServer::start();
    let config = |server| without_recovery(server).ticket_ttl(Duration::from_millis(300));
    let (holder, waiter) = (Process::start(config(&server)), Process::start(config(&server)));
    let held = exclusive("k");
    holder.run(expect_granted(&*holder.backend, &held));
    let waiting = waiter.spawn_acquire(&exclusive("k"), Duration::from_secs(2));
    until("it stands in the queue", || {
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
    // Nor is contention reported as an outage, once it is over.
    server.command(&["CONFIG", "SET", "maxmemory", "0"]);
    let waiting = waiter.spawn_acquire(&exclusive("k"), Duration::from_millis(300));
    assert!(matches!(waiter.join(waiting), Ok(Acquire::TimedOut(_))));
}

/// The name of a server that moves: the old one is stopped first.
#[tokio::test]
async fn once_the_old_server_is_stopped_its_address_is_looked_up_again() {
    let (mut old, new) = (RedisServer::start(), RedisServer::start());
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
async fn with_nothing_held_a_shutdown_does_not_wait_for_a_server_that_is_away() {
    for frozen in [false, true] {
        let mut server = RedisServer::start();
        let url = server.url();
        let backend = RedisBackend::builder(url).connect().await.unwrap();
        let locker = Locker::new(backend);
        let other = Locker::new(defaults(server.url()).connect().await.unwrap());
        let _leading = other.acquire("leader").await.unwrap();
        let candidate = tokio::spawn(locker.lock("leader").wait_forever().acquire());
        eventually("it waits", async || !other.inspect("leader").await.unwrap().waiters.is_empty())
            .await;
        if frozen {
            server.pause();
        } else {
            server.kill();
        }
        let started = locker.runtime().now();
        let left = locker.shutdown(Duration::from_secs(10)).await;
        let took = locker.runtime().now().since(started);
        assert!(took < Duration::from_secs(5), "{took:?}");
        assert!(left.taken_away.is_empty());
        assert_eq!(candidate.await.unwrap().unwrap_err().kind(), ErrorKind::Closed);
    }
}

/// The kernel ends the connection to a lost host with an error, which comes later than an answer
/// may. That is no sign of a slow server, which would be dialled only once.
#[tokio::test(flavor = "multi_thread")]
async fn a_silent_server_is_dialled_each_second_after_its_connection_has_ended() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let backend = defaults(relay.url()).connect().await.unwrap();
    relay.partition();
    backend.inspect(&key("k")).await.unwrap_err();
    backend.runtime().sleep(Duration::from_millis(200)).await;
    let (before, started) = (relay.connections(), backend.runtime().now());
    relay.disconnect();
    eventually("it has dialled three times", async || relay.connections() >= before + 3).await;
    let took = backend.runtime().now().since(started);
    assert!(took < Duration::from_secs(4), "{took:?}");
}
