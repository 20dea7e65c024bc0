//! Servers that refuse in words that we don't know, or on old connections only.

use std::{
    cell::OnceCell,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
};

use super::*;
use crate::support::{eventually, stub_proxy::StubProxy};

/// As a proxy does that has connected to its server again, without the client's login.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_on_which_everything_is_refused_is_replaced() {
    let on_old_connections = async |words: &'static str| {
        let (server, age) = (RedisServer::start(), Arc::new(AtomicUsize::new(0)));
        let now = Arc::clone(&age);
        let proxy = StubProxy::intercepting(&server, move |_| {
            // Each connection has its own thread.
            thread_local!(static MADE: OnceCell<usize> = const { OnceCell::new() });
            let now = now.load(SeqCst);
            (MADE.with(|made| *made.get_or_init(|| now)) < now).then(|| words.to_owned())
        });
        let locker = connect_locker(proxy.url()).await;
        let guard = locker.lock("kept").ttl(SECOND * 12).keep_alive().await.unwrap();
        age.store(1, SeqCst);
        runtime().sleep(SECOND * 13).await;
        assert!(guard.is_valid(), "{words}");
        assert!(locker.try_acquire("free").await.unwrap().is_some(), "{words}");
    };
    let words = ["-NOAUTH Authentication required.", "-ERR upstream is gone", "-NOPERM no"];
    futures::future::join_all(words.map(on_old_connections)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_and_an_election_outlast_a_quota() {
    let (server, used_up) = (RedisServer::start(), Arc::new(AtomicBool::new(false)));
    let refused = Arc::new(AtomicUsize::new(0));
    let proxy = StubProxy::intercepting(&server, {
        let (used_up, refused) = (Arc::clone(&used_up), Arc::clone(&refused));
        move |_| {
            let count = || refused.fetch_add(1, SeqCst);
            used_up.load(SeqCst).then(count).map(|_| "-ERR max requests limit exceeded".to_owned())
        }
    });
    let locker = connect_locker(proxy.url()).await;
    locker.lock("first").await.unwrap().finish().await.unwrap();
    used_up.store(true, SeqCst);
    let error = locker.try_acquire("k").await.unwrap_err();
    assert!(error.is_retryable() && error.to_string().contains("limit exceeded"), "{error}");

    let waiting = tokio::spawn(locker.lock("k").wait_forever().acquire());
    let leading = tokio::spawn(locker.election("leader").lead(async |_lease| "led"));
    runtime().sleep(SECOND * 5).await;
    assert!(!waiting.is_finished() && !leading.is_finished());
    assert!(refused.load(SeqCst) < 300, "{refused:?} commands in 5 s");
    used_up.store(false, SeqCst);
    eventually("both go on", async || waiting.is_finished() && leading.is_finished()).await;
    assert!(waiting.await.unwrap().unwrap().is_valid());
    assert_eq!(leading.await.unwrap().unwrap(), "led");
}
