//! Tests slot migrations while keys have holders and waiters.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{Effect, ErrorKind, Extension, LockBackend, Locker, Release, backend::Acquire};

use leasehold_redis::{PlainRedis, RedisBackend};
use tokio::task::JoinHandle;

use crate::support::{
    Relay,
    cluster::Cluster,
    contention::{ContentionWorkload, KEYS},
    defaults, eventually, exclusive, expect_granted, expect_held, id, key, long_ttl,
    process::Process,
    resp::Reply,
    runtime,
    server::until,
    set_on_all, shared, timed, without_recovery_at,
};

#[tokio::test(flavor = "multi_thread")]
async fn lease_and_last_token_survive_slot_migration() {
    let cluster = Cluster::start(2, false);
    let backend = defaults(cluster.url()).connect().await.unwrap();
    let request = exclusive("moved");
    let grant = expect_granted(&backend, &request).await;

    let slot = cluster.slot("moved");
    let to = 1 - cluster.owner(slot);
    cluster.move_slot(slot, to);

    expect_held(&backend, &exclusive("moved")).await;
    let extended = backend.extend(request.key(), request.id(), long_ttl()).await.unwrap();
    assert_eq!(extended, Extension::Extended);

    assert_eq!(backend.release(request.key(), request.id()).await.unwrap(), Release::Released);
    let next = expect_granted(&backend, &exclusive("moved")).await;
    assert!(next.token > grant.token);
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_redis_lease_survives_slot_migration() {
    let cluster = Cluster::start(2, false);

    for name in ["moved", "tag{moved}"] {
        let backend = PlainRedis::connect(defaults(cluster.url())).await.unwrap();
        let request = exclusive(name);
        expect_granted(&backend, &request).await;

        let slot = cluster.slot(name);
        cluster.move_slot(slot, 1 - cluster.owner(slot));

        expect_held(&backend, &exclusive(name)).await;
        let extended = backend.extend(request.key(), request.id(), long_ttl()).await.unwrap();
        assert_eq!(extended, Extension::Extended);

        assert_eq!(backend.release(request.key(), request.id()).await.unwrap(), Release::Released);
        expect_granted(&backend, &exclusive(name)).await;
    }
}

/// A lock's other Redis keys may migrate before or after its record.
#[tokio::test(flavor = "multi_thread")]
async fn release_waits_until_a_partly_migrated_lock_is_complete() {
    let cluster = Cluster::start(2, false);
    let backend = defaults(cluster.url()).connect().await.unwrap();
    let requests = [shared("permits", 1, 2), shared("permits", 1, 2)];
    for request in &requests {
        expect_granted(&backend, request).await;
    }

    let slot = cluster.slot("permits");
    let migration = cluster.open(slot, 1 - cluster.owner(slot));
    let (expiries, others): (Vec<_>, Vec<_>) =
        migration.keys(10).into_iter().partition(|name| name.ends_with(":x"));
    assert_eq!((expiries.len(), others.len()), (1, 3), "{others:?}");
    migration.carry(&expiries);

    let releaser = backend.clone();
    let request = requests[0].clone();
    let releasing =
        tokio::spawn(async move { releaser.release(request.key(), request.id()).await.unwrap() });
    let is_rejected = || cluster.nodes.iter().any(|node| node.server.refusals("TRYAGAIN") > 0);
    until("the release is rejected", is_rejected);

    migration.carry(&others);
    migration.close();
    assert_eq!(releasing.await.unwrap(), Release::Released);

    expect_granted(&backend, &shared("permits", 1, 2)).await;
    expect_held(&backend, &shared("permits", 1, 2)).await;
}

/// The source of a migration rejects access to any missing Redis key, even one that the script has
/// just emptied. Here, one script releases the last permit and grants the next.
#[tokio::test(flavor = "multi_thread")]
async fn handoff_is_atomic_on_the_source_of_a_migration() {
    let cluster = Cluster::start(2, false);
    let backend = defaults(cluster.url()).connect().await.unwrap();
    let [first, next] = [(); 2].map(|()| shared("permits", 1, 1));
    expect_granted(&backend, &first).await;

    let waiter = backend.clone();
    let request = next.clone();
    let deadline = backend.runtime().now() + Duration::from_secs(30);
    let waiting = tokio::spawn(async move { waiter.acquire(&request, deadline).await.unwrap() });
    eventually("the waiter is queued", async || {
        !backend.inspect(first.key()).await.unwrap().waiters.is_empty()
    })
    .await;

    // Releasing an unknown id adds a tombstone, so that all of the lock's Redis keys exist.
    backend.release(first.key(), id()).await.unwrap();

    let slot = cluster.slot("permits");
    let from = cluster.owner(slot);
    let migration = cluster.open(slot, 1 - from);
    let names = migration.keys(10);
    assert_eq!(names.len(), 6, "{names:?}");

    let releaser = backend.clone();
    let request = first.clone();
    let releasing =
        tokio::spawn(async move { releaser.release(request.key(), request.id()).await });
    let from = &cluster.nodes[from].server;
    until("the server responds", || releasing.is_finished() || from.refusals("TRYAGAIN") > 0);

    migration.carry(&names);
    migration.close();
    assert_eq!(releasing.await.unwrap().unwrap(), Release::Released);
    assert!(matches!(waiting.await.unwrap(), Acquire::Granted(_)));

    assert_eq!(backend.release(next.key(), next.id()).await.unwrap(), Release::Released);
    expect_granted(&backend, &exclusive("permits")).await;
}

async fn try_acquire_and_release(backend: &RedisBackend, name: &str) -> bool {
    let request = exclusive(name);
    let granted = backend.try_acquire(&request).await;
    backend.release(request.key(), request.id()).await.is_ok() && granted.is_ok()
}

/// An interrupted migration of the registry's slot must not block all keys of that server.
#[tokio::test(flavor = "multi_thread")]
async fn locks_work_while_the_registry_slot_is_migrating() {
    let cluster = Cluster::start(2, false);
    let config = || RedisBackend::builder(cluster.url());
    let backend = config().connect().await.unwrap();

    let migrations = ["0", "1", "2"].map(|tag| {
        let slot = cluster.slot(tag);
        cluster.open(slot, 1 - cluster.owner(slot))
    });
    let later = config().connect().await.unwrap();

    // Migrate one of the registry's Redis keys first, and then the rest.
    for migration in &migrations {
        migration.carry(&migration.keys(1));
    }
    eventually("the registry changes its slot", async || {
        try_acquire_and_release(&later, "first").await
    })
    .await;
    for migration in &migrations {
        migration.carry(&migration.keys(10));
    }

    // Continue for longer than a registry entry lasts.
    for round in 0..8 {
        for (backend, label) in [(&backend, "first"), (&later, "later")] {
            let locker = Locker::new(backend.clone());
            for number in 0..4 {
                let key = format!("{label}-{round}-{number}");
                locker.acquire(key).await.unwrap().release().await.unwrap();
            }
        }
        runtime().sleep(Duration::from_secs(1)).await;
    }
}

/// Waiters keep their order, and receive their grants from the slot's new owner.
#[tokio::test(flavor = "multi_thread")]
async fn waiter_follows_slot_migration() {
    let cluster = Cluster::start(2, false);
    let backend = RedisBackend::connect(cluster.url()).await.unwrap();
    let locker = Locker::new(backend.clone());
    let holder = locker.acquire("moved").await.unwrap();

    let mut waiting = Vec::new();
    for number in 0..3_u64 {
        let locker = locker.clone();
        waiting.push(tokio::spawn(async move {
            let guard = locker.lock("moved").wait(Duration::from_secs(30)).await.unwrap();
            let token = guard.token();
            guard.release().await.unwrap();
            (token, number)
        }));
        eventually("the waiter is queued", async || {
            let state = backend.inspect(&key("moved")).await.unwrap();
            state.waiters.len() as u64 > number
        })
        .await;
    }

    let slot = cluster.slot("moved");
    cluster.move_slot(slot, 1 - cluster.owner(slot));
    expect_held(&backend, &exclusive("moved")).await;
    let state = backend.inspect(&key("moved")).await.unwrap();
    assert_eq!(state.waiters.len(), 3, "the waiters must stay queued");

    holder.release().await.unwrap();
    let mut grants = Vec::new();
    for waiter in waiting {
        grants.push(waiter.await.unwrap());
    }
    assert!(grants.is_sorted(), "not in FIFO order: {grants:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_keep_working_during_slot_migration() {
    let cluster = Cluster::start(3, false);
    let workload = ContentionWorkload::start(defaults(cluster.url())).await;
    let slots: Vec<_> = (0..KEYS).map(|key| cluster.slot(&format!("room:{key}"))).collect();

    for round in 0..12 * KEYS {
        let slot = slots[round % KEYS];
        tokio::task::block_in_place(|| cluster.move_slot(slot, (cluster.owner(slot) + 1) % 3));
        workload.wait_for_grants(10).await;
    }

    let longest = workload.stop().await;
    assert!(longest < Duration::from_secs(2), "an acquire took {longest:?}");
}

/// A message reaches subscribers on every node, but a grant is only made to a subscriber on the
/// key's own node.
#[tokio::test(flavor = "multi_thread")]
async fn no_grant_message_is_published_for_a_skipped_waiter() {
    let cluster = Cluster::start(2, false);
    let backend = without_recovery_at(cluster.url()).connect().await.unwrap();
    let request = exclusive("waited-for");
    expect_granted(&backend, &request).await;
    let owner = &cluster.nodes[cluster.owner(cluster.slot("waited-for"))].server;
    let mut servers = cluster.nodes.iter().map(|node| &node.server);
    let other = servers.find(|node| node.pid() != owner.pid()).unwrap();

    let executor = tokio::runtime::Runtime::new().unwrap();
    let config = without_recovery_at(cluster.url()).runtime(leasehold::Runtime::tokio());
    executor.spawn(async move {
        let locker = Locker::new(config.connect().await.unwrap());
        locker.lock("waited-for").wait(Duration::from_secs(30)).await.map(drop)
    });
    eventually("the waiter is queued", async || {
        !backend.inspect(request.key()).await.unwrap().waiters.is_empty()
    })
    .await;

    let channels = || owner.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list();
    let channel = channels().remove(0).text();
    executor.shutdown_background();
    until("the waiter's subscription is closed", || channels().is_empty());

    let mut listener = other.client();
    listener.call(&["SUBSCRIBE", &channel]).unwrap();
    backend.release(request.key(), request.id()).await.unwrap();
    // A grant message would arrive before this marker.
    owner.command(&["PUBLISH", &channel, "the last word"]);
    assert_eq!(listener.read().unwrap().list().pop().unwrap().text(), "the last word");
}

/// Announced hostnames may not resolve outside of the servers' containers.
#[tokio::test(flavor = "multi_thread")]
async fn address_map_translates_announced_hostnames() {
    let cluster = Cluster::start(2, false);
    set_on_all(&cluster, "cluster-announce-hostname", "container");
    set_on_all(&cluster, "cluster-preferred-endpoint-type", "hostname");
    until("all nodes announce the hostname", || {
        let slots = cluster.nodes.iter().map(|node| node.server.command(&["CLUSTER", "SLOTS"]));
        let mut hosts = slots.flat_map(Reply::list).map(|range| range.list().remove(2).list());
        hosts.all(|mut primary| primary.remove(0) == Reply::Text("container".to_owned()))
    });

    let config = without_recovery_at(cluster.url()).address_map(|host, port| {
        assert_eq!(host, "container");
        ("127.0.0.1".to_owned(), port)
    });
    let backend = config.connect().await.unwrap();
    for name in ["a", "b", "c", "d"] {
        expect_granted(&backend, &exclusive(name)).await;
    }
}

/// All slots move away from the node at which the holder first subscribed.
#[tokio::test(flavor = "multi_thread")]
async fn revocation_reaches_the_holder_after_all_nodes_are_replaced() {
    let cluster = Cluster::start(2, false);
    cluster.give([0, 16_383], 0);
    let locker = Locker::new(RedisBackend::connect(cluster.url()).await.unwrap());
    let guard = locker.lock("k").ttl(Duration::from_secs(60)).await.unwrap();
    let is_subscribed = |node: usize| {
        let channels =
            cluster.nodes[node].server.command(&["PUBSUB", "CHANNELS", "lh:revoked:keys"]);
        !channels.list().is_empty()
    };
    eventually("the holder subscribes at the first node", async || is_subscribed(0)).await;

    let next = &cluster.nodes[1];
    cluster.give([8_192, 16_383], 1);
    eventually("the holder finds the next node", async || !next.server.names().is_empty()).await;

    cluster.give([0, 16_383], 1);
    eventually("the holder subscribes at the next node", async || is_subscribed(1)).await;

    let other = Locker::new(RedisBackend::connect(next.url()).await.unwrap());
    eventually("the lease is on the next node", async || other.is_locked("k").await.unwrap()).await;

    other.revoke("k").await.unwrap();
    let clock = runtime();
    let deadline = clock.now() + Duration::from_secs(10);
    let lost = leasehold::timeout_at(clock.clock(), deadline, guard.lost()).await;
    assert!(lost.is_some(), "the holder was not notified");
}

/// Nobody waits for a key there, but the process may be the only witness of its holders.
#[tokio::test(flavor = "multi_thread")]
async fn process_listens_for_new_holders_at_an_added_primary() {
    let cluster = Cluster::start(2, false);
    cluster.give([0, 16_383], 0);
    let _idle = RedisBackend::connect(cluster.url()).await.unwrap();
    let is_subscribed = |node: usize| {
        let channels = cluster.nodes[node].server.command(&["PUBSUB", "CHANNELS", "lh:entries:*"]);
        !channels.list().is_empty()
    };
    eventually("it subscribes at the first node", async || is_subscribed(0)).await;

    cluster.give([8_192, 16_383], 1);
    eventually("it subscribes at the added node", async || is_subscribed(1)).await;
}

/// The release script has never run on this connection, and can't while the slot migrates. If each
/// release took a round trip of its own, they would block all keys of the shard.
#[test]
fn releases_that_a_migration_rejects_are_pipelined() {
    const WAITERS: u32 = 200;
    const ROUND_TRIP: Duration = Duration::from_millis(100);
    let cluster = Cluster::start(2, false);
    let source = &cluster.nodes[0];
    let relay = Relay::to_port(source.port);
    let [direct, relayed] = [source.port, relay.port()];
    let config = without_recovery_at(cluster.url())
        .address_map(move |host, port| (host.into(), if port == direct { relayed } else { port }));
    let process = Process::start(config);
    let keys: Vec<_> = cluster.keys_of(0).take(2).collect();
    process.run(expect_granted(&*process.backend, &exclusive(&keys[0])));
    let waits: Vec<_> =
        (0..WAITERS as usize).map(|ahead| process.enqueue(&exclusive(&keys[0]), ahead)).collect();

    let _migration = cluster.open(cluster.slot(&keys[0]), 1);
    relay.delay(ROUND_TRIP / 2);
    waits.iter().for_each(JoinHandle::abort);
    process.run(join_all(waits));

    let (_, took) = process.run(timed(expect_granted(&*process.backend, &exclusive(&keys[1]))));
    assert!(source.server.refusals("TRYAGAIN") + source.server.refusals("ASK") >= WAITERS.into());
    assert!(took < ROUND_TRIP * WAITERS / 4, "{took:?}");
}

/// A call is retried for one `response_timeout` while its slot migrates.
#[test]
fn wait_for_a_migrating_key_overruns_by_one_response_timeout() {
    const WAIT: Duration = Duration::from_secs(3);
    const TIMEOUT: Duration = Duration::from_secs(3);
    let cluster = Cluster::start(2, false);
    // With this ticket, the waiter does not poll before its deadline.
    let config = without_recovery_at(cluster.url()).ticket_ttl(Duration::from_secs(60));
    let process = Process::start(config.response_timeout(TIMEOUT));
    let slot = cluster.slot("k");
    let target = 1 - cluster.owner(slot);
    process.run(expect_granted(&*process.backend, &exclusive("k")));

    let started = process.backend.runtime().now();
    let waiting = process.enqueue_with_timeout(&exclusive("k"), 0, WAIT);
    let _migration = cluster.open(slot, target);

    let error = process.join(waiting).unwrap_err();
    let took = process.backend.runtime().now().since(started);
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    assert!(took < WAIT + TIMEOUT * 2, "{took:?}");
}
