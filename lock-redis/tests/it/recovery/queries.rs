//! Tests queries while the server lacks leases, and once it has them again.

use std::sync::Arc;

use futures::executor::block_on;
use leasehold::{
    Effect, Error, ErrorKind, Extension, ListRequest, Locker, Result, Runtime, timeout_at,
    wrap::QuorumBackend,
};
use leasehold_redis::PlainRedis;

use super::*;
use crate::support::{cluster::Cluster, eventually, process::expect_released, shared};

/// Keeps a new epoch closed for 6 s.
fn long_quarantine(url: String) -> RedisConfig {
    defaults(url).full_quarantine().max_ttl(SECOND * 6).quarantine_margin(Duration::ZERO)
}

fn is_quarantine(error: &Error) -> bool {
    error.kind() == ErrorKind::Unavailable
        && error.held().is_some_and(|held| held.reason == ContentionReason::Quarantine)
        && error.retry_after().is_some_and(|after| !after.is_zero())
}

#[track_caller]
fn assert_quarantine<T: std::fmt::Debug>(result: Result<T>) {
    let error = result.unwrap_err();
    assert!(is_quarantine(&error), "{error}");
}

/// Asserts that no query calls `k` free.
async fn assert_unknown(locker: &Locker) {
    assert_quarantine(locker.is_locked("k").await);
    assert_quarantine(locker.summary("k").await);
    assert_quarantine(locker.inspect("k").await);
    assert_quarantine(locker.election("k").leader().await);
    assert_quarantine(locker.semaphore("k", 3).available().await);
}

/// Runs a paused holder until the server has its lease again.
fn reclaim(holder: &Process, request: &AcquireRequest) {
    let extend = || holder.backend.extend(request.key(), request.id(), request.ttl());
    holder.run(eventually("the lease is extended", async || {
        extend().await.is_ok_and(|extension| extension == Extension::Extended)
    }));
}

/// Creates the user `reader` with the password `pw`, who may not write.
fn add_reader(server: &RedisServer) {
    let rule = "ACL SETUSER reader on >pw ~* &* +@all -@write";
    server.command(&rule.split(' ').collect::<Vec<_>>());
}

async fn wait_until_free(locker: &Locker, name: &str) {
    eventually("the quarantine ends", async || matches!(locker.is_locked(name).await, Ok(false)))
        .await;
}

#[test]
fn g8_no_query_calls_a_held_key_free_after_a_data_loss() {
    let faults: [fn(&mut RedisServer); 2] =
        [|server| drop(server.command(&["FLUSHALL"])), |server| server.restart_empty()];
    for fault in faults {
        let mut server = RedisServer::start();
        let holder = Process::start(config(&server));
        let request = lease("k", 30);
        holder.run(expect_granted(&*holder.backend, &request));
        let observer = Process::start(config(&server));
        let locker = Locker::new(Arc::clone(&observer.backend));

        fault(&mut server);
        observer.run(async {
            assert_unknown(&locker).await;
            assert_quarantine(locker.list("").await);
            assert_quarantine(locker.revoke("k").await);
        });

        // A lease that is back is reported, whether or not the quarantine is over.
        reclaim(&holder, &request);
        observer.run(async {
            assert!(locker.is_locked("k").await.unwrap());

            wait_until_free(&locker, "other").await;
            assert_eq!(locker.list("").await.unwrap().len(), 1);
            assert_eq!(locker.revoke("other").await.unwrap().leases, 0);
        });
    }
}

/// Each query has its own flush, since only the first one has to detect it.
#[tokio::test(flavor = "multi_thread")]
async fn each_query_detects_a_flush() {
    let check = async |query: usize, is_plain: bool| {
        let server = RedisServer::start();
        let locker = match is_plain {
            true => Locker::new(PlainRedis::connect(config(&server)).await.unwrap()),
            false => Locker::new(config(&server).connect().await.unwrap()),
        };
        wait_until_free(&locker, "k").await;

        server.command(&["FLUSHALL"]);
        match query {
            0 => assert_quarantine(locker.is_locked("k").await),
            1 => assert_quarantine(locker.inspect("k").await),
            2 => assert_quarantine(locker.list("").await),
            _ => assert_quarantine(locker.revoke("k").await),
        }
    };
    let checks = (0..4).flat_map(|query| [check(query, false), check(query, true)]);
    futures::future::join_all(checks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn flush_of_a_shard_affects_only_the_queries_for_its_keys() {
    let cluster = Cluster::start(2, false);
    let locker = Locker::new(defaults(cluster.url()).connect().await.unwrap());
    let flushed = cluster.owner(cluster.slot("k"));
    let elsewhere = cluster.keys_of(1 - flushed).next().unwrap();
    wait_until_free(&locker, "k").await;
    wait_until_free(&locker, &elsewhere).await;

    cluster.nodes[flushed].server.command(&["FLUSHALL"]);
    assert_unknown(&locker).await;
    assert_quarantine(locker.list("").await);
    assert!(!locker.is_locked(&elsewhere).await.unwrap());

    wait_until_free(&locker, "k").await;
    assert_eq!(locker.list("").await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn quorum_calls_a_key_free_only_with_a_majority_of_open_servers() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let nodes =
        servers.each_ref().map(|server| long_quarantine(server.url()).connect_lazy().unwrap());
    let locker = Locker::new(QuorumBackend::new(nodes).unwrap());
    wait_until_free(&locker, "k").await;
    for server in &servers {
        let life = || server.command(&["GET", "lh:life"]).text();
        eventually("every server is open", async || life().ends_with(" 0")).await;
    }

    servers[0].command(&["FLUSHALL"]);
    assert!(!locker.is_locked("k").await.unwrap());

    servers[1].command(&["FLUSHALL"]);
    eventually("the servers report their quarantines", async || {
        is_quarantine(&locker.is_locked("k").await.unwrap_err())
    })
    .await;

    locker.lock("k").ttl(SECOND).wait(SECOND * 20).await.unwrap().finish().await.unwrap();
}

#[test]
fn partly_reclaimed_semaphore_is_locked_but_has_no_count() {
    let mut server = RedisServer::start();
    let [paused, running] = [(); 2].map(|()| {
        let process = Process::start(config(&server));
        process.run(expect_granted(&*process.backend, &shared("sem", 1, 3)));
        process
    });
    running.run(expect_granted(&*running.backend, &shared("full", 3, 3)));
    let locker = Locker::new(Arc::clone(&running.backend));

    server.restart_empty();
    let last = running.run(async {
        assert!(locker.is_locked("sem").await.unwrap());
        assert!(!locker.summary("sem").await.unwrap().quarantine.is_zero());
        assert_quarantine(locker.semaphore("sem", 3).available().await);
        assert_eq!(locker.semaphore("full", 3).available().await.unwrap(), 0);

        // The listing shows both keys, and can't end before the quarantine.
        let first = ListRequest::new("").unwrap();
        let page = locker.list_page(&first).await.unwrap();
        assert_eq!(page.keys.len(), 2);
        let last = first.after(page.next.unwrap());
        assert_quarantine(locker.list_page(&last).await);
        last
    });

    paused.run_for(SECOND);
    running.run(async {
        wait_until_free(&locker, "other").await;
        assert_eq!(locker.semaphore("sem", 3).available().await.unwrap(), 1);
        assert_eq!(locker.list_page(&last).await.unwrap().next, None);
    });
}

#[test]
fn revoke_of_a_partly_reclaimed_semaphore_fails() {
    let mut server = RedisServer::start();
    let [paused, running] = [(); 2].map(|()| {
        let process = Process::start(config(&server));
        process.run(expect_granted(&*process.backend, &shared("sem", 1, 3)));
        process
    });
    let locker = Locker::new(Arc::clone(&running.backend));

    server.restart_empty();
    running.run(async {
        assert!(locker.is_locked("sem").await.unwrap());
        let error = locker.revoke("sem").await.unwrap_err();
        assert!(is_quarantine(&error) && error.effect() == Effect::Unknown, "{error}");
    });

    // The paused holder returns with its permit.
    paused.run_for(SECOND);
    running.run(async {
        wait_until_free(&locker, "other").await;
        assert_eq!(locker.revoke("sem").await.unwrap().leases, 1);
    });
}

#[test]
fn observe_reports_no_vacancy_until_the_quarantine_is_over() {
    let server = RedisServer::start();
    let leader = Process::start(config(&server));
    let request = lease("k", 30);
    leader.run(expect_granted(&*leader.backend, &request));
    let observer = Process::start(config(&server));
    let election = Locker::new(Arc::clone(&observer.backend)).election("k");
    let mut changes = election.observe_every(SECOND / 50).unwrap();
    assert!(observer.run(changes.next()).unwrap().is_some());

    server.command(&["FLUSHALL"]);
    let runtime = observer.backend.runtime();
    let change = observer.run(async {
        timeout_at(runtime.clock(), runtime.now() + SECOND * 2, changes.next()).await
    });
    assert!(change.is_none(), "{change:?}");

    reclaim(&leader, &request);
    expect_released(&leader, &request);
    assert_eq!(observer.run(changes.next()).unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_succeed_once_health_reports_no_quarantine() {
    let server = RedisServer::start();
    let backend = Arc::new(config(&server).connect().await.unwrap());
    let locker = Locker::new(Arc::clone(&backend));
    wait_until_free(&locker, "k").await;

    server.command(&["FLUSHALL"]);
    assert_quarantine(locker.is_locked("k").await);
    eventually("the quarantine ends", async || {
        backend.health().await.unwrap().quarantine.is_zero()
    })
    .await;
    assert!(!locker.is_locked("k").await.unwrap());
}

/// The process is paused while the first quarantine runs out, and the second flush happens.
#[test]
fn health_does_not_miss_a_quarantine_that_follows_another() {
    let server = RedisServer::start();
    let process = Process::start(config(&server));
    let locker = Locker::new(Arc::clone(&process.backend));
    process.run(wait_until_free(&locker, "k"));

    server.command(&["FLUSHALL"]);
    assert_quarantine(process.run(locker.is_locked("k")));
    let first = process.run(process.backend.health()).unwrap().quarantine;
    block_on(Runtime::background().sleep(first));

    server.command(&["FLUSHALL"]);
    let health = process.run(process.backend.health());
    assert!(!health.as_ref().is_ok_and(|health| health.quarantine.is_zero()), "{health:?}");
}

/// The process is paused between the calls, so only a heartbeat that is due can add a script.
#[test]
fn query_of_a_free_key_takes_one_script_outside_a_quarantine() {
    let server = RedisServer::start();
    let process = Process::start(config(&server));
    let locker = Locker::new(Arc::clone(&process.backend));
    process.run(wait_until_free(&locker, "k"));

    let before = server.calls("evalsha");
    for _ in 0..50 {
        assert!(!process.run(locker.is_locked("k")).unwrap());
    }
    let scripts = server.calls("evalsha") - before;
    assert!((50..55).contains(&scripts), "{scripts}");
}

#[tokio::test(flavor = "multi_thread")]
async fn user_who_may_only_read_can_query() {
    let server = RedisServer::start();
    add_reader(&server);
    let reader = Locker::new(defaults(server.url_as("reader", "pw")).connect().await.unwrap());

    // No process has begun an epoch.
    assert!(!reader.is_locked("k").await.unwrap());
    assert_eq!(reader.list("").await.unwrap(), []);

    let holder = Locker::new(long_quarantine(server.url()).connect_lazy().unwrap());
    let life = || server.command(&["EXISTS", "lh:life"]).int();
    eventually("the epoch begins", async || holder.health().await.is_ok() && life() == 1).await;
    assert_quarantine(reader.is_locked("k").await);

    let _guard = holder.lock("k").ttl(SECOND * 6).wait(SECOND * 20).await.unwrap();
    assert!(reader.is_locked("k").await.unwrap());
    assert!(!reader.is_locked("other").await.unwrap());
    assert_eq!(reader.list("").await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn user_who_may_only_read_notices_the_quarantine_of_a_shard() {
    let cluster = Cluster::start(2, false);
    for node in &cluster.nodes {
        add_reader(&node.server);
    }
    let flushed = cluster.owner(cluster.slot("k"));
    let elsewhere = cluster.keys_of(1 - flushed).next().unwrap();
    let url = cluster.nodes[0].server.url_as("reader", "pw");
    let reader = Locker::new(defaults(url).connect().await.unwrap());
    assert!(!reader.is_locked("k").await.unwrap());

    let writer = Locker::new(long_quarantine(cluster.url()).connect_lazy().unwrap());
    wait_until_free(&writer, "k").await;
    wait_until_free(&writer, &elsewhere).await;
    assert_eq!(reader.list("").await.unwrap(), []);

    cluster.nodes[flushed].server.command(&["FLUSHALL"]);
    assert_quarantine(writer.is_locked("k").await);
    assert_unknown(&reader).await;
    assert_quarantine(reader.list("").await);
    assert!(!reader.is_locked(&elsewhere).await.unwrap());

    wait_until_free(&reader, "k").await;
}

#[test]
fn user_who_may_only_read_finds_no_key_free_while_a_process_is_awaited() {
    let server = RedisServer::start();
    add_reader(&server);
    let paused = Process::start(config(&server));
    paused.run(expect_granted(&*paused.backend, &lease("other", 30)));
    let reader = Process::start(defaults(server.url_as("reader", "pw")));
    let locker = Locker::new(Arc::clone(&reader.backend));

    // The epoch is closed, and its minimum quarantine is long over.
    let life = server.command(&["GET", "lh:life"]).text();
    let closed = format!("{} 1", life.strip_suffix(" 0").unwrap());
    server.command(&["SET", "lh:life", &closed]);
    server.command(&["ZADD", "lh:awaited", "1", "expired", "4000000000000000", "absent"]);
    reader.run(async {
        assert_unknown(&locker).await;
        assert_quarantine(locker.list("").await);
    });

    // An expired entry may still be awaited, if the server's data was old.
    server.command(&["ZREM", "lh:awaited", "absent"]);
    reader.run(assert_unknown(&locker));

    server.command(&["ZREM", "lh:awaited", "expired"]);
    assert!(!reader.run(locker.is_locked("k")).unwrap());
}
