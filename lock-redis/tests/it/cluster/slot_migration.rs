//! Keys that move from one server to another, while they are held and waited for.

use std::time::Duration;

use leasehold::{Extension, LockBackend, Locker, Release, backend::Acquire};

use leasehold_redis::{PlainRedis, RedisBackend};

use crate::support::{
    cluster::Cluster,
    contention::{ContentionWorkload, KEYS},
    defaults, eventually, exclusive, expect_granted, expect_held, id, key, long_ttl,
    resp::Reply,
    runtime,
    server::until,
    shared, without_recovery_at,
};

/// A lease goes with its key, and so does the memory of it.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_outlives_the_move_of_its_slot() {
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

/// So do those that other libraries respect.
#[tokio::test(flavor = "multi_thread")]
async fn a_plain_key_moves_with_its_lease() {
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

/// What stands beside a record may come later than that, or sooner.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_half_way_is_left_alone_until_all_of_it_is_there() {
    let cluster = Cluster::start(2, false);
    let backend = defaults(cluster.url()).connect().await.unwrap();
    let requests = [shared("permits", 1, 2), shared("permits", 1, 2)];
    for request in &requests {
        expect_granted(&backend, request).await;
    }
    let slot = cluster.slot("permits");
    let moving = cluster.open(slot, 1 - cluster.owner(slot));
    let (ends, others): (Vec<_>, Vec<_>) =
        moving.keys(10).into_iter().partition(|name| name.ends_with(":x"));
    assert_eq!((ends.len(), others.len()), (1, 3), "{others:?}");
    moving.carry(&ends);
    let (releases, request) = (backend.clone(), requests[0].clone());
    let releasing =
        tokio::spawn(async move { releases.release(request.key(), request.id()).await.unwrap() });
    let asked = || cluster.nodes.iter().any(|node| node.server.refusals("TRYAGAIN") > 0);
    until("the server has refused it", asked);
    moving.carry(&others);
    moving.close();
    assert_eq!(releasing.await.unwrap(), Release::Released);
    expect_granted(&backend, &shared("permits", 1, 2)).await;
    expect_held(&backend, &shared("permits", 1, 2)).await;
}

/// A server that gives a slot away refuses each missing name, also one that the script itself has
/// just emptied. Here the last permit goes, and the next one is granted in the same script.
#[tokio::test(flavor = "multi_thread")]
async fn no_script_stops_half_way_on_a_key_whose_names_are_all_still_there() {
    let cluster = Cluster::start(2, false);
    let backend = defaults(cluster.url()).connect().await.unwrap();
    let [first, next] = [(); 2].map(|()| shared("permits", 1, 1));
    expect_granted(&backend, &first).await;
    let (waits, request) = (backend.clone(), next.clone());
    let deadline = backend.runtime().now() + Duration::from_secs(30);
    let waiting = tokio::spawn(async move { waits.acquire(&request, deadline).await.unwrap() });
    eventually("it is queued", async || {
        !backend.inspect(first.key()).await.unwrap().waiters.is_empty()
    })
    .await;
    // This leaves a tombstone.
    backend.release(first.key(), id()).await.unwrap();
    let slot = cluster.slot("permits");
    let from = cluster.owner(slot);
    let moving = cluster.open(slot, 1 - from);
    let names = moving.keys(10);
    assert_eq!(names.len(), 6, "{names:?}");

    let (releases, request) = (backend.clone(), first.clone());
    let releasing =
        tokio::spawn(async move { releases.release(request.key(), request.id()).await });
    let from = &cluster.nodes[from].server;
    until("it is answered", || releasing.is_finished() || from.refusals("TRYAGAIN") > 0);
    moving.carry(&names);
    moving.close();
    assert_eq!(releasing.await.unwrap().unwrap(), Release::Released);
    assert!(matches!(waiting.await.unwrap(), Acquire::Granted(_)));
    assert_eq!(backend.release(next.key(), next.id()).await.unwrap(), Release::Released);
    expect_granted(&backend, &exclusive("permits")).await;
}

async fn granted_soon(backend: &RedisBackend, name: &str) -> bool {
    let request = exclusive(name);
    let granted = backend.try_acquire(&request).await;
    backend.release(request.key(), request.id()).await.is_ok() && granted.is_ok()
}

/// An interrupted move of the slot in which a server keeps its list must not stop all of its keys.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_goes_on_while_the_slot_of_its_list_is_open() {
    let cluster = Cluster::start(2, false);
    let config = || RedisBackend::builder(cluster.url());
    let backend = config().connect().await.unwrap();
    let moving = ["0", "1", "2"].map(|tag| {
        let slot = cluster.slot(tag);
        cluster.open(slot, 1 - cluster.owner(slot))
    });
    let later = config().connect().await.unwrap();
    // Some of its names are there already, and then all.
    for moving in &moving {
        moving.carry(&moving.keys(1));
    }
    eventually("the list has another name", async || granted_soon(&later, "first").await).await;
    for moving in &moving {
        moving.carry(&moving.keys(10));
    }
    // Longer than a process is listed for.
    for turn in 0..8 {
        for (backend, who) in [(&backend, "first"), (&later, "later")] {
            let locker = Locker::new(backend.clone());
            for number in 0..4 {
                let key = format!("{who}-{turn}-{number}");
                locker.acquire(key).await.unwrap().release().await.unwrap();
            }
        }
        runtime().sleep(Duration::from_secs(1)).await;
    }
}

/// It asks the server that has the key now, keeps its place, and is told by that one.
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
        eventually("it stands in the queue", async || {
            let state = backend.inspect(&key("moved")).await.unwrap();
            state.waiters.len() as u64 > number
        })
        .await;
    }
    let slot = cluster.slot("moved");
    cluster.move_slot(slot, 1 - cluster.owner(slot));
    expect_held(&backend, &exclusive("moved")).await;
    let state = backend.inspect(&key("moved")).await.unwrap();
    assert_eq!(state.waiters.len(), 3, "they keep their places");
    holder.release().await.unwrap();
    let mut turns = Vec::new();
    for waiter in waiting {
        turns.push(waiter.await.unwrap());
    }
    assert!(turns.is_sorted(), "in the order in which they came: {turns:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn slots_that_move_disturb_nobody() {
    let cluster = Cluster::start(3, false);
    let workload = ContentionWorkload::start(defaults(cluster.url())).await;
    let slots: Vec<_> = (0..KEYS).map(|key| cluster.slot(&format!("room:{key}"))).collect();
    for turn in 0..12 * KEYS {
        let slot = slots[turn % KEYS];
        tokio::task::block_in_place(|| cluster.move_slot(slot, (cluster.owner(slot) + 1) % 3));
        workload.wait_for_grants(10).await;
    }
    let longest = workload.stop().await;
    assert!(longest < Duration::from_secs(2), "somebody waited {longest:?}");
}

/// A message reaches who listens to any server of the Cluster, but a grant is made only for who
/// listens to this one.
#[tokio::test(flavor = "multi_thread")]
async fn nobody_hears_of_a_grant_that_is_not_made() {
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
    eventually("somebody waits", async || {
        !backend.inspect(request.key()).await.unwrap().waiters.is_empty()
    })
    .await;
    let channels = || owner.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list();
    let channel = channels().remove(0).text();
    executor.shutdown_background();
    until("it is gone, and its place is not", || channels().is_empty());

    let mut listener = other.client();
    listener.call(&["SUBSCRIBE", &channel]).unwrap();
    backend.release(request.key(), request.id()).await.unwrap();
    owner.command(&["PUBLISH", &channel, "the last word"]);
    assert_eq!(listener.read().unwrap().list().pop().unwrap().text(), "the last word");
}

/// The names that the servers announce may lead nowhere from outside of their containers.
#[tokio::test(flavor = "multi_thread")]
async fn servers_are_reached_where_the_map_says() {
    let cluster = Cluster::start(2, false);
    for node in &cluster.nodes {
        node.server.command(&["CONFIG", "SET", "cluster-announce-hostname", "container"]);
        node.server.command(&["CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname"]);
    }
    until("all know each other's name", || {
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

/// It listened to servers that have all been replaced since, one after the other.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_hears_of_its_revocation_from_servers_that_came_later() {
    let cluster = Cluster::start(2, false);
    cluster.give([0, 16_383], 0);
    let locker = Locker::new(RedisBackend::connect(cluster.url()).await.unwrap());
    let guard = locker.lock("k").ttl(Duration::from_secs(60)).await.unwrap();
    let listens = |node: usize| {
        let asked = cluster.nodes[node].server.command(&["PUBSUB", "CHANNELS", "lh:revoked:keys"]);
        !asked.list().is_empty()
    };
    eventually("it listens to the first server", async || listens(0)).await;
    let next = &cluster.nodes[1];
    cluster.give([8_192, 16_383], 1);
    eventually("it knows the next one", async || !next.server.names().is_empty()).await;
    cluster.give([0, 16_383], 1);
    eventually("it listens there", async || listens(1)).await;

    let other = Locker::new(RedisBackend::connect(next.url()).await.unwrap());
    eventually("the lease has come there", async || other.is_locked("k").await.unwrap()).await;
    other.revoke("k").await.unwrap();
    let clock = runtime();
    let late = clock.now() + Duration::from_secs(10);
    let lost = leasehold::timeout_at(clock.clock(), late, guard.lost()).await;
    assert!(lost.is_some(), "nobody told it");
}
