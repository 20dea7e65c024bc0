//! Releases that a server has lost, or that cross a restart.

use leasehold::{Downgrade, Extension, Locker, Release, backend::DowngradeBackend as _};
use leasehold_redis::PlainRedis;

use super::{
    late::{about_to_reclaim, step_until_there_is},
    *,
};
use crate::support::{Relay, eventually, server::until, shared};

/// Goes back to the last snapshot.
fn crash(server: &mut RedisServer) {
    server.kill();
    server.start_again();
}

async fn both_kinds(config: impl Fn() -> RedisConfig) -> [Locker; 2] {
    let (records, plain) = (config().connect().await, PlainRedis::connect(config()).await);
    [Locker::new(records.unwrap()), Locker::new(plain.unwrap())]
}

/// The process that the snapshot names as the holder is gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_later_release_frees_a_key_that_a_snapshot_brings_back() {
    let mut server = RedisServer::start();
    let (gone, stays) =
        (both_kinds(|| config(&server)).await, both_kinds(|| config(&server)).await);
    let first = [gone[0].acquire("k").await.unwrap(), gone[1].acquire("k").await.unwrap()];
    server.command(&["SAVE"]);
    for (first, locker) in first.into_iter().zip(&stays) {
        first.finish().await.unwrap();
        locker.acquire("k").await.unwrap().finish().await.unwrap();
    }
    drop(gone);
    crash(&mut server);
    for locker in &stays {
        locker.lock("k").wait(SECOND * 15).await.unwrap().finish().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_that_crosses_a_restart_succeeds() {
    for with_data in [true, false] {
        let mut server = RedisServer::start();
        let relay = Relay::to(&server);
        let records: &dyn LockBackend = &at(relay.url()).connect().await.unwrap();
        let plain: &dyn LockBackend = &PlainRedis::connect(at(relay.url())).await.unwrap();
        let mut releases = Vec::new();
        for (backend, keys, hold) in [
            (records, &["one"][..], None),
            (records, &["two", "keys"], None),
            (records, &["hold"], Some(SECOND * 30)),
            (plain, &["one"], None),
            (plain, &["hold"], Some(SECOND * 30)),
        ] {
            let all = keys.iter().map(|name| key(name));
            let request = AcquireRequest::for_keys(all, id(), ttl(30_000)).unwrap();
            let request = hold.map_or(request.clone(), |it| request.with_min_hold(it).unwrap());
            granted(backend, &request).await;
            let id = request.id();
            releases.extend(keys.iter().map(|name| async move {
                (*name, backend.release(&key(name), id).await.unwrap())
            }));
        }
        relay.partition();
        let mut releasing = std::pin::pin!(futures::future::join_all(releases));
        assert!(futures::poll!(releasing.as_mut()).is_pending());
        restart(&mut server, with_data);
        relay.heal();
        for (name, released) in releasing.await {
            assert_eq!(released, Release::Released, "{name}, with data: {with_data}");
        }
        for backend in [records, plain] {
            assert_eq!(backend.inspect(&key("one")).await.unwrap().leases, []);
            assert!(backend.inspect(&key("hold")).await.unwrap().leases[0].released);
        }
    }
}

/// The release waits for the connection, and is not sent before the lease was taken back.
#[test]
fn a_release_that_begins_while_its_lease_is_reclaimed_succeeds_though_it_is_slow() {
    let finished = [(false, "lh:{k}"), (true, "k")].map(|(is_plain, name)| {
        let (server, relay, process, holder, guard) = about_to_reclaim(is_plain);
        relay.delay(SECOND / 5);
        step_until_there_is(name, &process, &server);
        let mut finishing = std::pin::pin!(guard.finish());
        assert!(process.run(async { futures::poll!(&mut finishing) }).is_pending());
        relay.delay(Duration::ZERO);
        until("it is taken back", || {
            process.live(SECOND / 10);
            !process.run(holder.is_locked("k")).unwrap()
        });
        process.run(finishing).map_err(|error| error.kind())
    });
    assert_eq!(finished, [Ok(()); 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_release_of_one_key_leaves_the_others_of_its_lease() {
    let mut server = RedisServer::start();
    let backend = config(&server).connect().await.unwrap();
    let both = AcquireRequest::for_keys([key("a"), key("b")], id(), ttl(30_000)).unwrap();
    granted(&backend, &both).await;
    backend.release(&key("a"), both.id()).await.unwrap();
    server.restart_empty();
    opens(&backend).await;
    granted(&backend, &lease("a", 1)).await;
    is_held(&backend, "b").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_downgrade_that_must_be_refused_is_not_reclaimed() {
    let mut server = RedisServer::start();
    let backend = config(&server).connect().await.unwrap();
    let (writer, two) = (lease("writer", 60), shared("two", 2, 4));
    for request in [&writer, &two] {
        granted(&backend, request).await;
    }
    server.kill();
    let mut refused = std::pin::pin!(futures::future::join_all([
        backend.keep_permits(writer.key(), writer.id(), 3),
        backend.keep_permits(two.key(), two.id(), 3),
        backend.downgrade(two.key(), two.id()),
    ]));
    assert!(futures::poll!(&mut refused).is_pending());
    pass(&backend, SECOND / 20).await;
    server.start_again();
    opens(&backend).await;
    assert!(refused.await.iter().all(Result::is_err));
    for request in [&writer, &two] {
        let lease = backend.inspect(request.key()).await.unwrap().leases.remove(0);
        assert_eq!((lease.mode, lease.permits), (request.mode(), request.permits()));
    }
}

/// The snapshot has the leases as they were granted. The reader that came in is back last.
#[test]
fn a_downgrade_that_the_server_has_lost_is_reclaimed() {
    let mut server = RedisServer::start();
    let [a, b] = [Process::start(config(&server)), Process::start(config(&server))];
    let (writer, three) = (lease("rw", 60), shared("permits", 3, 4));
    for request in [&writer, &three] {
        a.run(granted(&*a.backend, request));
    }
    server.command(&["SAVE"]);
    let downgrades = [
        a.backend.downgrade(writer.key(), writer.id()),
        a.backend.keep_permits(three.key(), three.id(), 1),
    ];
    assert_eq!(downgrades.map(|it| a.run(it).unwrap()), [Downgrade::Downgraded; 2]);
    b.run(granted(&*b.backend, &shared("rw", 1, 0)));
    crash(&mut server);
    for process in [&a, &b] {
        process.run(eventually("it is back", async || process.backend.health().await.is_ok()));
    }
    b.run(opens(&b.backend));
    let extended = a.run(a.backend.extend(writer.key(), writer.id(), ttl(60_000)));
    assert_eq!(extended.unwrap(), Extension::Extended);
    assert_eq!(b.run(b.backend.inspect(writer.key())).unwrap().leases.len(), 2);
    b.run(granted(&*b.backend, &shared("permits", 3, 4)));
}
