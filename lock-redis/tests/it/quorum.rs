//! A quorum of real servers, of which some die, stand still and lose their data.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold::{
    Extension, LockBackend, Locker, Release, Runtime, backend::AcquireRequest, wrap::QuorumBackend,
};
use leasehold_redis::{PlainRedis, RedisBackend, RedisQuorum as _};

use crate::support::{
    RedisServer, Relay, defaults, eventually, exclusive, expect_granted, id, key, runtime, ttl_ms,
    without_recovery,
};

const SECOND: Duration = Duration::from_secs(1);

fn servers(count: usize) -> Vec<RedisServer> {
    (0..count).map(|_| RedisServer::start()).collect()
}

/// As a service connects, with a clock for all of them.
async fn quorum(servers: &[RedisServer], runtime: &Runtime) -> QuorumBackend {
    let connect = async |server: &RedisServer| {
        let config = RedisBackend::builder(server.url()).runtime(runtime.clone());
        config.connection_timeout(SECOND * 5).connect().await.unwrap()
    };
    let nodes = futures::future::join_all(servers.iter().map(connect)).await;
    QuorumBackend::new(nodes).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_server_and_one_that_stands_still_hold_nobody_up() {
    let mut servers = servers(5);
    let quorum = quorum(&servers, &runtime()).await;
    expect_granted(&quorum, &exclusive("first")).await;
    servers[0].kill();
    servers[1].pause();

    let mut took = Vec::new();
    for turn in 0..300 {
        // Each node has 500 ms to answer. So a lock that waits for the silent one fails the test.
        let request = AcquireRequest::new(key(&format!("k:{}", turn % 7)), id(), ttl_ms(5_000));
        let started = quorum.runtime().now();
        expect_granted(&quorum, &request).await;
        took.push(quorum.runtime().now().since(started));
        let released = quorum.release(request.key(), request.id()).await;
        assert_eq!(released.unwrap(), Release::Released);
    }
    took.sort_unstable();
    assert!(took[297] < Duration::from_millis(150), "{took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_outlives_servers_that_restart_empty_one_after_the_other() {
    let mut servers = servers(3);
    let quorum = quorum(&servers, &runtime()).await;
    let (lease, rival) = (exclusive("k"), exclusive("k"));
    let token = expect_granted(&quorum, &lease).await.token;
    for server in &mut servers {
        server.restart_empty();
        let clock = quorum.runtime();
        let again = clock.now() + SECOND * 4;
        while clock.now() < again {
            let extended = quorum.extend(lease.key(), lease.id(), lease.ttl()).await;
            assert_eq!(extended.unwrap(), Extension::Extended);
            crate::support::expect_held(&quorum, &rival).await;
            clock.sleep(SECOND / 2).await;
        }
    }
    assert_eq!(quorum.release(lease.key(), lease.id()).await.unwrap(), Release::Released);
    assert!(expect_granted(&quorum, &exclusive("k")).await.token > token);
}

/// What a lock protects: it counts in two steps, and remembers the greatest token.
#[derive(Default)]
struct Till {
    sum: AtomicU64,
    newest: AtomicU64,
}

impl Till {
    async fn add(&self, token: u64) {
        assert!(self.newest.swap(token, SeqCst) < token, "a token went back");
        let sum = self.sum.load(SeqCst);
        tokio::task::yield_now().await;
        self.sum.store(sum + 1, SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_update_is_lost_while_servers_die_stand_still_and_come_back() {
    const PROCESSES: u64 = 3;
    const TURNS: u64 = 40;
    let mut servers = servers(5);
    let till = Arc::new(Till::default());
    let mut working = Vec::new();
    for _process in 0..PROCESSES {
        let (till, locker) = (Arc::clone(&till), Locker::new(quorum(&servers, &runtime()).await));
        working.push(tokio::spawn(async move {
            for _turn in 0..TURNS {
                let guard = locker.lock("till").ttl(SECOND * 5).wait(SECOND * 60).await.unwrap();
                till.add(guard.token().get()).await;
                locker.runtime().sleep(Duration::from_millis(20)).await;
                guard.release().await.unwrap().or_lost().unwrap();
            }
        }));
    }
    let clock = runtime();
    for turn in 0.. {
        if working.iter().all(tokio::task::JoinHandle::is_finished) {
            break;
        }
        // Never more than two at a time: one that lost its data is back when it grants again.
        let (stands_still, dies) = (turn % 5, (turn + 2) % 5);
        servers[stands_still].pause();
        servers[dies].kill();
        clock.sleep(SECOND / 2).await;
        servers[stands_still].resume();
        servers[dies].start_again();
        clock.sleep(SECOND * 3).await;
    }
    for process in working {
        process.await.unwrap();
    }
    assert_eq!(till.sum.load(SeqCst), PROCESSES * TURNS);
}

#[tokio::test]
async fn a_quorum_on_plain_keys_respects_other_libraries() {
    let servers = servers(3);
    let connect =
        async |server: &RedisServer| PlainRedis::connect(defaults(server.url())).await.unwrap();
    let nodes = futures::future::join_all(servers.iter().map(connect)).await;
    let quorum = QuorumBackend::new(nodes).unwrap();
    let lease = exclusive("order:7");
    let token = expect_granted(&quorum, &lease).await.token;

    let set = |server: &RedisServer, value| {
        server.try_command(&["SET", "order:7", value, "NX", "PX", "30000"]).text()
    };
    // A call returns with the majority: the last server may be later.
    let votes = || servers.iter().map(|it| it.command(&["EXISTS", "order:7"]).int()).sum::<i64>();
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

async fn is_empty(server: &RedisServer, name: &str) -> bool {
    let backend = defaults(server.url()).connect().await.unwrap();
    let is_locked = backend.inspect(&key(name)).await.unwrap().is_locked();
    backend.sign_off().await;
    !is_locked
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_try_that_was_dropped_is_not_in_the_way_of_its_repetition() {
    let servers = servers(3);
    let connect = |server: &RedisServer| without_recovery(server).connect();
    let nodes = futures::future::try_join_all(servers.iter().map(connect)).await.unwrap();
    let (quorum, request) = (QuorumBackend::new(nodes).unwrap(), exclusive("k"));
    servers.iter().for_each(RedisServer::pause);
    let mut trying = quorum.try_acquire(&request);
    assert!(futures::poll!(&mut trying).is_pending());
    servers.iter().for_each(RedisServer::resume);
    for server in &servers {
        eventually("it has voted", async || !is_empty(server, "k").await).await;
    }
    drop(trying);
    expect_granted(&quorum, &request).await;
    assert_eq!(quorum.release(request.key(), request.id()).await.unwrap(), Release::Released);
    for server in &servers {
        eventually("no vote is left", async || is_empty(server, "k").await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_key_on_servers_of_unequal_latency_is_never_left_blocked() {
    let (servers, till) = (servers(3), Till::default());
    let relays: Vec<_> = servers.iter().map(Relay::to).collect();
    for (relay, each_way) in relays.iter().zip([0, 1, 6]) {
        relay.delay(Duration::from_millis(each_way));
    }
    let take_turns = async |_| {
        let nodes = relays.iter().map(|relay| defaults(relay.url()).connect());
        let nodes = futures::future::try_join_all(nodes).await.unwrap();
        let locker = Locker::new(QuorumBackend::new(nodes).unwrap());
        for _turn in 0..10 {
            // A vote that is left behind blocks the key for the ttl of 30 s.
            let guard = locker.lock("till").wait(SECOND * 20).await.unwrap();
            till.add(guard.token().get()).await;
            locker.runtime().sleep(SECOND / 100).await;
            guard.finish().await.unwrap();
        }
    };
    futures::future::join_all((0..6).map(take_turns)).await;
    assert_eq!(till.sum.load(SeqCst), 60);
    for server in &servers {
        eventually("no vote is left", async || is_empty(server, "till").await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_server_down_a_held_key_is_contention_and_a_lease_outlives_the_next_one() {
    let mut servers = servers(3);
    servers[0].kill();
    let connect = async |servers: &[RedisServer]| {
        let urls = servers.iter().map(RedisServer::url);
        QuorumBackend::connect(urls.map(|url| move || defaults(url.clone()).connect()))
            .await
            .unwrap()
    };
    let (quorum, rival) = (connect(&servers).await, Locker::new(connect(&servers).await));
    let locker = Locker::new(quorum.clone());
    let guard = locker.lock("k").wait(SECOND * 30).await.unwrap();
    for _ in 0..50 {
        assert!(rival.try_acquire("k").await.unwrap().is_none());
    }

    servers[0].start_again();
    eventually("it grants again", async || {
        let first = quorum.health().await.unwrap().nodes.remove(0);
        first.is_ok_and(|health| health.quarantine.is_zero())
    })
    .await;
    servers[1].kill();
    guard.extend(SECOND * 30).await.unwrap().or_lost().unwrap();
    guard.finish().await.unwrap();
    assert!(is_empty(&servers[0], "k").await && is_empty(&servers[2], "k").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_server_leaves_no_task_for_each_release() {
    let mut servers = servers(3);
    let connect = async |server: &RedisServer| RedisBackend::connect(server.url()).await.unwrap();
    let nodes = futures::future::join_all(servers.iter().map(connect)).await;
    let locker = Locker::new(QuorumBackend::new(nodes).unwrap());
    locker.acquire("first").await.unwrap().finish().await.unwrap();
    servers[0].kill();
    for turn in 0..300 {
        locker.acquire(format!("k{turn}")).await.unwrap().finish().await.unwrap();
    }
    // The votes would last for 30 s.
    let metrics = tokio::runtime::Handle::current().metrics();
    eventually("the tasks have ended", async || metrics.num_alive_tasks() < 50).await;
}
