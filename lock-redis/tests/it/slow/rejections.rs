//! Tests servers that return unknown errors, or that reject commands only on old connections.

use std::{
    cell::OnceCell,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
};

use super::*;
use crate::support::{eventually, stub_proxy::StubProxy};

/// A proxy behaves like this after it reconnects upstream without the client's credentials.
#[tokio::test(flavor = "multi_thread")]
async fn connection_that_rejects_every_command_is_replaced() {
    let assert_recovers_from = async |reply: &'static str| {
        let server = RedisServer::start();
        let generation = Arc::new(AtomicUsize::new(0));
        let current = Arc::clone(&generation);
        let proxy = StubProxy::intercepting(&server, move |_| {
            // Each connection has its own thread.
            thread_local!(static OPENED_IN: OnceCell<usize> = const { OnceCell::new() });
            let current = current.load(SeqCst);
            (OPENED_IN.with(|opened| *opened.get_or_init(|| current)) < current)
                .then(|| reply.to_owned())
        });
        let locker = connect_locker(proxy.url()).await;
        let guard = locker.lock("kept").ttl(SECOND * 12).keep_alive().await.unwrap();

        generation.store(1, SeqCst);
        runtime().sleep(SECOND * 13).await;
        assert!(guard.is_valid(), "{reply}");
        assert!(locker.try_acquire("free").await.unwrap().is_some(), "{reply}");
    };

    let replies = ["-NOAUTH Authentication required.", "-ERR upstream is gone", "-NOPERM no"];
    futures::future::join_all(replies.map(assert_recovers_from)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_and_election_survive_an_exhausted_quota() {
    let server = RedisServer::start();
    let exhausted = Arc::new(AtomicBool::new(false));
    let rejected = Arc::new(AtomicUsize::new(0));
    let proxy = StubProxy::intercepting(&server, {
        let exhausted = Arc::clone(&exhausted);
        let rejected = Arc::clone(&rejected);
        move |_| {
            let count = || rejected.fetch_add(1, SeqCst);
            exhausted
                .load(SeqCst)
                .then(count)
                .map(|_| "-ERR max requests limit exceeded".to_owned())
        }
    });
    let locker = connect_locker(proxy.url()).await;
    locker.lock("first").await.unwrap().finish().await.unwrap();

    exhausted.store(true, SeqCst);
    let error = locker.try_acquire("k").await.unwrap_err();
    assert!(error.is_retryable() && error.to_string().contains("limit exceeded"), "{error}");

    let waiting = tokio::spawn(locker.lock("k").wait_forever().acquire());
    let leading = tokio::spawn(locker.election("leader").lead(async |_lease| "led"));
    runtime().sleep(SECOND * 5).await;
    assert!(!waiting.is_finished() && !leading.is_finished());
    assert!(rejected.load(SeqCst) < 300, "{rejected:?} commands in 5 s");

    exhausted.store(false, SeqCst);
    eventually("both tasks finish", async || waiting.is_finished() && leading.is_finished()).await;
    assert!(waiting.await.unwrap().unwrap().is_valid());
    assert_eq!(leading.await.unwrap().unwrap(), "led");
}
