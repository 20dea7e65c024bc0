//! A server that is flushed while its holders are there.

use leasehold::{
    Downgrade, Extension, Release,
    backend::{DowngradeBackend as _, TryAcquire},
};
use leasehold_redis::PlainRedis;

use super::{
    late::{locker, step_until_there_is, take_and_release},
    *,
};
use crate::support::{cluster::Cluster, eventually, server::until, shared};

/// Tries for a held key until the server is open again, and then finds it held.
async fn stays_held(backend: &dyn LockBackend, name: &str) {
    eventually("the server opens", async || {
        let tried = backend.try_acquire(&lease(name, 30)).await;
        assert!(!matches!(tried, Ok(TryAcquire::Granted(_))), "two hold `{name}`");
        matches!(backend.try_acquire(&lease("{k}free", 1)).await, Ok(TryAcquire::Granted(_)))
    })
    .await;
    assert_eq!(held(backend, &lease(name, 30)).await.reason, ContentionReason::Lease);
}

/// The other process has come first, so it does not remember the holder yet.
async fn outlives_a_flush(holder: &dyn LockBackend, other: &dyn LockBackend, flush: impl Fn()) {
    let request = lease("{k}", 30);
    granted(other, &lease("{k}other", 30)).await;
    granted(holder, &request).await;
    flush();
    stays_held(other, "{k}").await;
    assert_eq!(holder.release(request.key(), request.id()).await.unwrap(), Release::Released);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_held_key_is_granted_after_a_flush() {
    for flush in [&["FLUSHALL"][..], &["FLUSHDB"], &["SWAPDB", "0", "1"]] {
        let server = RedisServer::start();
        let other = config(&server).connect().await.unwrap();
        let holder = config(&server).connect().await.unwrap();
        outlives_a_flush(&holder, &other, || drop(server.command(flush))).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_held_plain_key_is_granted_after_a_flush() {
    let server = RedisServer::start();
    let other = PlainRedis::connect(config(&server)).await.unwrap();
    let holder = PlainRedis::connect(config(&server)).await.unwrap();
    outlives_a_flush(&holder, &other, || drop(server.command(&["FLUSHALL"]))).await;
}

/// Each server's registry can't be read, and soon gets another name.
fn move_the_lists(cluster: &Cluster, arrives: bool) {
    let lists = [0, 1].map(|node| {
        let names = || cluster.nodes[node].server.command(&["KEYS", "lh:life*"]).list();
        until("the server has a registry", || !names().is_empty());
        (cluster.slot(&names().remove(0).text()), 1 - node)
    });
    for (slot, to) in lists {
        match arrives {
            true => cluster.move_slot(slot, to),
            false => drop(cluster.open(slot, to)),
        }
    }
}

fn flush_all(cluster: &Cluster) {
    cluster.nodes.iter().for_each(|node| drop(node.server.command(&["FLUSHALL"])));
}

async fn outlives_a_flush_while_the_lists_move(arrives: bool) {
    let cluster = Cluster::start(2, false);
    let other = at(cluster.url()).connect().await.unwrap();
    let holder = at(cluster.url()).connect().await.unwrap();
    let flush = || {
        move_the_lists(&cluster, arrives);
        flush_all(&cluster);
    };
    outlives_a_flush(&holder, &other, flush).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_held_key_is_granted_after_a_flush_while_the_slot_of_the_registry_moves() {
    outlives_a_flush_while_the_lists_move(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_held_key_is_granted_after_a_flush_when_the_slot_of_the_registry_has_just_moved() {
    outlives_a_flush_while_the_lists_move(true).await;
}

/// The holder has reclaimed its lease after a first flush, and stands still in that quarantine.
#[test]
fn no_held_key_is_granted_after_a_flush_in_a_quarantine_when_the_slot_of_the_registry_has_moved() {
    let cluster = Cluster::start(2, false);
    let holder = Process::start(at(cluster.url()));
    holder.run(granted(&*holder.backend, &lease("{k}", 100)));
    flush_all(&cluster);
    until("it has reclaimed", || {
        holder.live(SECOND / 10);
        cluster.nodes.iter().all(|it| !it.server.command(&["KEYS", "lh:life*"]).list().is_empty())
            && holder.run(holder.backend.inspect(&key("{k}"))).is_ok_and(|it| it.is_locked())
    });
    holder.live(SECOND / 2);
    move_the_lists(&cluster, true);
    flush_all(&cluster);
    holder.run(stays_held(&*holder.backend, "{k}"));
}

/// The holder stands still between its first heartbeat and its reclaiming. Meanwhile `rename` gives
/// the registry another name; it gets the old one, and the number of the server.
fn comes_late_to_another_registry(rename: impl Fn(&Cluster, &str, usize)) {
    let cluster = Cluster::start(2, false);
    let (late, request) = (Process::start(at(cluster.url())), lease("k", 100));
    let (key, id) = (request.key(), request.id());
    late.run(granted(&*late.backend, &request));
    let owner = cluster.owner(cluster.slot("k"));
    let server = &cluster.nodes[owner].server;
    let registry = server.command(&["KEYS", "lh:life*"]).list().remove(0).text();
    server.command(&["FLUSHALL"]);
    step_until_there_is(&registry, &late, server);
    rename(&cluster, &registry, owner);
    let next = Process::start(at(cluster.url()));
    next.run(opens(&next.backend));
    take_and_release(&next);
    server.command(&["DEL", "lh:{k}"]);
    late.run(eventually("it is back", async || late.backend.health().await.is_ok()));
    assert_eq!(late.run(late.backend.extend(key, id, request.ttl())).unwrap(), Extension::Lost);
}

#[test]
fn a_late_holder_learns_of_its_loss_after_a_flush_though_the_slot_of_the_registry_has_moved() {
    comes_late_to_another_registry(|cluster, registry, at| {
        cluster.move_slot(cluster.slot(registry), 1 - at);
    });
}

/// The old names stay, and say that the epoch is closed.
#[test]
fn a_late_holder_learns_of_its_loss_though_the_registry_has_got_a_lower_number() {
    comes_late_to_another_registry(|cluster, _, at| cluster.move_slot(cluster.slot("0"), at));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_right_after_a_flush_loses_no_lease() {
    let server = RedisServer::start();
    let (backend, request) = (config(&server).connect().await.unwrap(), lease("k", 30));
    granted(&backend, &request).await;
    server.command(&["FLUSHALL"]);
    let extended = backend.extend(request.key(), request.id(), request.ttl()).await;
    assert_eq!(extended.unwrap(), Extension::Extended);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_return_of_permits_right_after_a_flush_loses_no_lease() {
    let server = RedisServer::start();
    let (backend, request) = (config(&server).connect().await.unwrap(), shared("k", 3, 4));
    granted(&backend, &request).await;
    server.command(&["FLUSHALL"]);
    let kept = backend.keep_permits(request.key(), request.id(), 1).await;
    assert_eq!(kept.unwrap(), Downgrade::Downgraded);
}

#[test]
fn a_return_of_permits_right_after_a_flush_hides_no_loss() {
    let server = RedisServer::start();
    let (late, request) = (Process::start(config(&server)), shared("k", 3, 4));
    late.run(granted(&*late.backend, &request));
    server.command(&["FLUSHALL"]);
    take_and_release(&Process::start(config(&server)));
    server.command(&["DEL", "lh:{k}"]);
    let kept = late.run(late.backend.keep_permits(request.key(), request.id(), 1));
    assert_eq!(kept.unwrap(), Downgrade::Lost);
}

/// A witness has reclaimed the lease late. The holder sends no heartbeat before its second release.
#[test]
fn a_repeated_release_hides_no_loss_after_a_flush() {
    let server = RedisServer::start();
    let late = Process::start(config(&server).response_timeout(SECOND));
    let request = lease("k", 100);
    // The release of the last published lease would take a heartbeat along.
    late.run(granted(&*late.backend, &lease("noted", 100)));
    late.run(granted(&*late.backend, &request));
    let witness = Process::start(config(&server));
    let _listens = locker(&witness, server.url(), false);
    server.command(&["FLUSHALL"]);
    take_and_release(&Process::start(config(&server)));
    server.command(&["DEL", "lh:{k}"]);
    step_until_there_is("lh:{k}", &witness, &server);
    let release = || late.run(late.backend.release(request.key(), request.id()));
    server.command(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    release().unwrap_err();
    server.command(&["CLIENT", "UNPAUSE"]);
    assert_eq!(release().unwrap(), Release::NotHeld);
}
