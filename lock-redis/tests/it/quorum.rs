//! Tests `QuorumBackend` on real servers that are killed, paused and restarted without their data.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold::{
    Extension, LockBackend, Locker, Release, Runtime,
    backend::{AcquireRequest, TryAcquire},
    wrap::QuorumBackend,
};
use leasehold_redis::{PlainRedis, RedisBackend, RedisQuorum as _};

use crate::support::{
    RedisServer, Relay, defaults, eventually, exclusive, expect_granted, id, key, registered_count,
    runtime, ttl_ms, without_recovery,
};

const SECOND: Duration = Duration::from_secs(1);

fn start_servers(count: usize) -> Vec<RedisServer> {
    (0..count).map(|_| RedisServer::start()).collect()
}

/// Connects to all servers with one runtime, as a service would.
async fn connect_quorum(servers: &[RedisServer], runtime: &Runtime) -> QuorumBackend {
    let connect = async |server: &RedisServer| {
        let config = RedisBackend::builder(server.url()).runtime(runtime.clone());
        config.connection_timeout(SECOND * 5).connect().await.unwrap()
    };
    let nodes = futures::future::join_all(servers.iter().map(connect)).await;
    QuorumBackend::new(nodes).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minority_outage_does_not_slow_down_try_acquire() {
    let mut servers = start_servers(5);
    let quorum = connect_quorum(&servers, &runtime()).await;
    expect_granted(&quorum, &exclusive("first")).await;
    servers[0].kill();
    servers[1].pause();

    let mut latencies = Vec::new();
    for round in 0..300 {
        // Each node has 500 ms to respond, so waiting for the paused one would fail the test.
        let request = AcquireRequest::new(key(&format!("k:{}", round % 7)), id(), ttl_ms(5_000));
        let started = quorum.runtime().now();
        expect_granted(&quorum, &request).await;
        latencies.push(quorum.runtime().now().since(started));
        let released = quorum.release(request.key(), request.id()).await;
        assert_eq!(released.unwrap(), Release::Released);
    }

    latencies.sort_unstable();
    // The 99th percentile.
    assert!(latencies[297] < Duration::from_millis(150), "{latencies:?}");
}

/// A quorum may release a vote before its response has arrived. If that counted as the release of
/// another process's lease, the server would keep a ban for the lease's whole TTL.
#[tokio::test]
async fn release_of_an_untracked_plain_vote_leaves_no_ban() {
    for is_in_quorum in [false, true] {
        let server = RedisServer::start();
        let holder = PlainRedis::connect(without_recovery(&server)).await.unwrap();
        let node = PlainRedis::connect(defaults(server.url())).await.unwrap();
        let _quorum =
            is_in_quorum.then(|| QuorumBackend::all([node.clone(), node.clone()]).unwrap());
        let vote = AcquireRequest::new(key("k"), id(), ttl_ms(3_600_000));
        expect_granted(&holder, &vote).await;

        assert_eq!(node.release(vote.key(), vote.id()).await.unwrap(), Release::Released);

        let tombstone = server.names().into_iter().find(|name| name.contains(":gone:")).unwrap();
        let is_banned = server.command(&["TTL", &tombstone]).int() > 1_800;
        assert_eq!(is_banned, !is_in_quorum);
    }
}

/// Such a follower would otherwise not learn of the next holder, and take its key after a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process_that_was_only_refused_replaces_its_silent_subscriptions() {
    let servers = start_servers(3);
    let holder = connect_quorum(&servers, &runtime()).await;
    expect_granted(&holder, &AcquireRequest::new(key("k"), id(), ttl_ms(30_000))).await;
    for server in &servers {
        eventually("the server has voted", async || !is_free(server, "k").await).await;
    }

    let relays: Vec<_> = servers.iter().map(Relay::to).collect();
    let connect = |relay: &Relay| defaults(relay.url()).connect();
    let nodes = futures::future::try_join_all(relays.iter().map(connect)).await.unwrap();
    let follower = QuorumBackend::new(nodes).unwrap();
    let refused = follower.try_acquire(&exclusive("k")).await.unwrap();
    assert!(matches!(refused, TryAcquire::Held(_)), "{refused:?}");

    for (server, relay) in servers.iter().zip(&relays) {
        eventually("both have subscribed", async || server.subscribers("lh:entries:0:0") == 2)
            .await;
        relay.silence_subscriptions();
    }

    let subscribes = |server: &RedisServer| server.calls("subscribe");
    let before: Vec<_> = servers.iter().map(subscribes).collect();
    for (server, before) in servers.iter().zip(before) {
        eventually("the follower has subscribed again", async || subscribes(server) > before).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_survives_rolling_empty_restarts() {
    let mut servers = start_servers(3);
    let quorum = connect_quorum(&servers, &runtime()).await;
    let lease = exclusive("k");
    let rival = exclusive("k");
    let token = expect_granted(&quorum, &lease).await.token;

    for server in &mut servers {
        server.restart_empty();
        let clock = quorum.runtime();
        let next_restart = clock.now() + SECOND * 4;
        while clock.now() < next_restart {
            let extended = quorum.extend(lease.key(), lease.id(), lease.ttl()).await;
            assert_eq!(extended.unwrap(), Extension::Extended);
            crate::support::expect_held(&quorum, &rival).await;
            clock.sleep(SECOND / 2).await;
        }
    }

    assert_eq!(quorum.release(lease.key(), lease.id()).await.unwrap(), Release::Released);
    assert!(expect_granted(&quorum, &exclusive("k")).await.token > token);
}

/// A counter with a non-atomic increment, which also asserts that tokens increase.
#[derive(Default)]
struct Counter {
    sum: AtomicU64,
    last_token: AtomicU64,
}

impl Counter {
    async fn add(&self, token: u64) {
        assert!(self.last_token.swap(token, SeqCst) < token, "the token did not increase");
        let sum = self.sum.load(SeqCst);
        tokio::task::yield_now().await;
        self.sum.store(sum + 1, SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_update_is_lost_while_servers_are_killed_and_paused() {
    const PROCESSES: u64 = 3;
    const ROUNDS: u64 = 40;
    let mut servers = start_servers(5);
    let counter = Arc::new(Counter::default());

    let mut workers = Vec::new();
    for _process in 0..PROCESSES {
        let counter = Arc::clone(&counter);
        let locker = Locker::new(connect_quorum(&servers, &runtime()).await);
        workers.push(tokio::spawn(async move {
            for _round in 0..ROUNDS {
                let guard = locker.lock("till").ttl(SECOND * 5).wait(SECOND * 60).await.unwrap();
                counter.add(guard.token().get()).await;
                locker.runtime().sleep(Duration::from_millis(20)).await;
                guard.release().await.unwrap().or_lost().unwrap();
            }
        }));
    }

    let clock = runtime();
    for round in 0.. {
        if workers.iter().all(tokio::task::JoinHandle::is_finished) {
            break;
        }
        // At most two servers are unavailable at a time, counting the quarantine after a restart.
        let paused = round % 5;
        let killed = (round + 2) % 5;
        servers[paused].pause();
        servers[killed].kill();
        clock.sleep(SECOND / 2).await;
        servers[paused].resume();
        servers[killed].start_again();
        clock.sleep(SECOND * 3).await;
    }

    for process in workers {
        process.await.unwrap();
    }
    assert_eq!(counter.sum.load(SeqCst), PROCESSES * ROUNDS);
}

#[tokio::test]
async fn a_quorum_on_plain_keys_respects_other_libraries() {
    let servers = start_servers(3);
    let connect =
        async |server: &RedisServer| PlainRedis::connect(defaults(server.url())).await.unwrap();
    let nodes = futures::future::join_all(servers.iter().map(connect)).await;
    let quorum = QuorumBackend::new(nodes).unwrap();
    let lease = exclusive("order:7");
    let token = expect_granted(&quorum, &lease).await.token;

    let set = |server: &RedisServer, value| {
        server.try_command(&["SET", "order:7", value, "NX", "PX", "30000"]).text()
    };
    // A call returns once a majority has responded, so the last server may lag.
    let votes =
        || servers.iter().map(|server| server.command(&["EXISTS", "order:7"]).int()).sum::<i64>();
    eventually("all have voted", async || votes() == 3).await;
    assert!(servers.iter().all(|server| set(server, "redlock") != "OK"));

    assert_eq!(quorum.release(lease.key(), lease.id()).await.unwrap(), Release::Released);
    eventually("all have released", async || votes() == 0).await;

    assert!(servers[1..].iter().all(|server| set(server, "redlock") == "OK"));
    let rival = exclusive("order:7");
    let held = crate::support::expect_held(&quorum, &rival).await;
    assert!(held.holders.iter().all(leasehold::Holder::is_foreign), "{held}");

    servers[1..].iter().for_each(|server| drop(server.command(&["DEL", "order:7"])));
    assert!(expect_granted(&quorum, &rival).await.token > token);
}

async fn is_free(server: &RedisServer, name: &str) -> bool {
    let backend = defaults(server.url()).connect().await.unwrap();
    let is_locked = backend.inspect(&key(name)).await.unwrap().is_locked();
    backend.sign_off().await.unwrap();
    !is_locked
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_try_acquire_does_not_block_its_retry() {
    let servers = start_servers(3);
    let connect = |server: &RedisServer| without_recovery(server).connect();
    let nodes = futures::future::try_join_all(servers.iter().map(connect)).await.unwrap();
    let quorum = QuorumBackend::new(nodes).unwrap();
    let request = exclusive("k");

    servers.iter().for_each(RedisServer::pause);
    let mut trying = quorum.try_acquire(&request);
    assert!(futures::poll!(&mut trying).is_pending());
    servers.iter().for_each(RedisServer::resume);
    for server in &servers {
        eventually("the server has voted", async || !is_free(server, "k").await).await;
    }

    drop(trying);
    expect_granted(&quorum, &request).await;

    assert_eq!(quorum.release(request.key(), request.id()).await.unwrap(), Release::Released);
    for server in &servers {
        eventually("no vote is left", async || is_free(server, "k").await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contended_key_leaves_no_stray_votes_with_unequal_latency() {
    let servers = start_servers(3);
    let counter = Counter::default();
    let relays: Vec<_> = servers.iter().map(Relay::to).collect();
    for (relay, each_way) in relays.iter().zip([0, 1, 6]) {
        relay.delay(Duration::from_millis(each_way));
    }

    let take_turns = async |_| {
        let nodes = relays.iter().map(|relay| defaults(relay.url()).connect());
        let nodes = futures::future::try_join_all(nodes).await.unwrap();
        let locker = Locker::new(QuorumBackend::new(nodes).unwrap());
        for _round in 0..10 {
            // A stray vote would block the key for the TTL of 30 s.
            let guard = locker.lock("till").wait(SECOND * 20).await.unwrap();
            counter.add(guard.token().get()).await;
            locker.runtime().sleep(SECOND / 100).await;
            guard.finish().await.unwrap();
        }
    };

    futures::future::join_all((0..6).map(take_turns)).await;
    assert_eq!(counter.sum.load(SeqCst), 60);
    for server in &servers {
        eventually("no vote is left", async || is_free(server, "till").await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contention_and_extend_work_while_servers_fail_in_turn() {
    let mut servers = start_servers(3);
    servers[0].kill();
    let connect = async |servers: &[RedisServer]| {
        let urls = servers.iter().map(RedisServer::url);
        QuorumBackend::connect(urls.map(|url| move || defaults(url.clone()).connect()))
            .await
            .unwrap()
    };
    let quorum = connect(&servers).await;
    let rival = Locker::new(connect(&servers).await);
    let locker = Locker::new(quorum.clone());

    let guard = locker.lock("k").wait(SECOND * 30).await.unwrap();
    for _ in 0..50 {
        assert!(rival.try_acquire("k").await.unwrap().is_none());
    }

    servers[0].start_again();
    eventually("the quarantine ends", async || {
        let first = quorum.health().await.unwrap().nodes.remove(0);
        first.is_ok_and(|health| health.quarantine.is_zero())
    })
    .await;

    servers[1].kill();
    guard.extend(SECOND * 30).await.unwrap().or_lost().unwrap();
    guard.finish().await.unwrap();
    assert!(is_free(&servers[0], "k").await && is_free(&servers[2], "k").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn releases_leak_no_tasks_while_a_server_is_down() {
    let mut servers = start_servers(3);
    let connect = async |server: &RedisServer| RedisBackend::connect(server.url()).await.unwrap();
    let nodes = futures::future::join_all(servers.iter().map(connect)).await;
    let locker = Locker::new(QuorumBackend::new(nodes).unwrap());
    locker.acquire("first").await.unwrap().finish().await.unwrap();

    servers[0].kill();
    for round in 0..300 {
        locker.acquire(format!("k{round}")).await.unwrap().finish().await.unwrap();
    }

    // A task that kept retrying its release would live for the TTL of 30 s.
    let metrics = tokio::runtime::Handle::current().metrics();
    eventually("the tasks have ended", async || metrics.num_alive_tasks() < 50).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_needs_a_sign_off_from_only_a_majority() {
    for (stopped, is_clean) in [(1, true), (2, false)] {
        let mut servers = [(); 3].map(|()| RedisServer::start());
        let connecting = servers.iter().map(|server| defaults(server.url()).connect());
        let nodes = futures::future::try_join_all(connecting).await.unwrap();
        let locker = Locker::new(QuorumBackend::new(nodes).unwrap());

        // A grant does not wait for the last node, and a node without an entry needs no sign-off.
        let guard = locker.acquire("k").await.unwrap();
        let is_registered = |server| registered_count(server) == 1;
        eventually("all nodes register the process", async || servers.iter().all(is_registered))
            .await;
        guard.finish().await.unwrap();

        servers[..stopped].iter_mut().for_each(RedisServer::kill);
        let report = locker.shutdown(Duration::from_secs(2)).await;
        assert_eq!(report.sign_off_error.is_none(), is_clean, "{report:?}");
    }
}
