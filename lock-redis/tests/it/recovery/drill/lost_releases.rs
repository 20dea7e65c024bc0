//! A release ends the older leases that a server has got back, and no other.

use leasehold::Extension;

use super::*;
use crate::{
    recovery::failover::{Address, hang_up},
    support::{Relay, exclusive, shared},
};

/// A process releases `first` after a snapshot, and then takes and releases the key once more. The
/// server goes back to the snapshot, and opens while that process is cut off.
async fn brought_back(first: AcquireRequest) -> (RedisServer, Relay, [RedisBackend; 2]) {
    brought_back_after(first, &exclusive("k"), None).await
}

/// The same with this second lease, and perhaps a third one that the process keeps.
async fn brought_back_after(
    first: AcquireRequest,
    second: &AcquireRequest,
    kept: Option<&AcquireRequest>,
) -> (RedisServer, Relay, [RedisBackend; 2]) {
    let mut server = RedisServer::start();
    let relay = Relay::to(&server);
    let absent = RedisBackend::connect(relay.url()).await.unwrap();
    granted(&absent, &first).await;
    server.command(&["SAVE"]);
    absent.release(first.key(), first.id()).await.unwrap();
    granted(&absent, second).await;
    absent.release(second.key(), second.id()).await.unwrap();
    if let Some(kept) = kept {
        granted(&absent, kept).await;
    }
    relay.partition();
    server.kill();
    server.start_again();
    server.command(&["SET", "lh:life", "open"]);
    let new = RedisBackend::connect(server.url()).await.unwrap();
    (server, relay, [absent, new])
}

async fn gets_the_key_soon(backend: &RedisBackend) {
    let deadline = backend.runtime().now() + SECOND * 5 + ALLOWANCE;
    let acquired = backend.acquire(&exclusive("k"), deadline).await.unwrap();
    assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_was_released_twice_comes_free_although_somebody_has_asked_for_it() {
    let (_server, relay, [_absent, new]) = brought_back(exclusive("k")).await;
    is_held(&new, "k").await;
    // A waiter joins the queue only in an open epoch, and so changes the record.
    let waiting = new.acquire(&lease("k", 1), new.runtime().now() + SECOND).await.unwrap();
    assert!(matches!(waiting, Acquire::TimedOut(_)), "{waiting:?}");
    relay.heal();
    gets_the_key_soon(&new).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_whose_id_has_a_tombstone_ends_an_older_lease() {
    let second = exclusive("k");
    let (_server, relay, [_absent, new]) = brought_back_after(exclusive("k"), &second, None).await;
    new.release(second.key(), second.id()).await.unwrap();
    is_held(&new, "k").await;
    relay.heal();
    gets_the_key_soon(&new).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_read_lock_ends_although_a_later_one_is_reclaimed_beside_it() {
    let (first, kept) = (shared("k", 1, 0), shared("k", 1, 0));
    let (_server, relay, [absent, new]) =
        brought_back_after(first, &exclusive("k"), Some(&kept)).await;
    let tokens = async || -> Vec<_> {
        new.inspect(kept.key()).await.unwrap().leases.iter().map(|lease| lease.token).collect()
    };
    let (old, began) = (tokens().await[0], absent.runtime().now());
    relay.heal();
    let is_replaced = async || matches!(tokens().await[..], [token] if token > old);
    crate::support::eventually("only the later reader is left", is_replaced).await;
    let took = absent.runtime().now().since(began);
    assert!(took < SECOND * 5 + ALLOWANCE, "{took:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_read_lock_ends_although_a_new_one_stands_beside_it() {
    let (_server, relay, [_absent, new]) = brought_back(shared("k", 1, 0)).await;
    let reader = shared("k", 1, 0);
    let token = granted(&new, &reader).await.token;
    relay.heal();
    crate::support::eventually("only the new reader is left", async || {
        let leases = new.inspect(reader.key()).await.unwrap().leases;
        leases.iter().map(|lease| lease.token).eq([token])
    })
    .await;
}

/// The old primary goes on behind one address, and there the lease runs out.
#[tokio::test(flavor = "multi_thread")]
async fn the_release_of_an_old_primarys_grant_ends_no_lease_that_the_next_has_extended() {
    let old = RedisServer::start();
    let next = RedisServer::replica_of(&old);
    let [of_holder, of_late] = [(); 2].map(|()| Address::of(&old));
    let (holder, held) = (at(of_holder.url()).connect().await.unwrap(), lease("k", 5));
    granted(&holder, &held).await;
    old.command(&["WAIT", "1", "5000"]);
    next.command(&["REPLICAOF", "NO", "ONE"]);
    of_holder.lead_to(&next);
    hang_up(&old);
    opens(&holder).await;
    let extend = async || holder.extend(held.key(), held.id(), ttl(60_000)).await.unwrap();
    assert_eq!(extend().await, Extension::Extended);

    let (late, stale) = (at(of_late.url()).connect().await.unwrap(), exclusive("k"));
    crate::support::granted_after_recovery(&late, &stale).await;
    late.release(stale.key(), stale.id()).await.unwrap();
    of_late.lead_to(&next);
    hang_up(&old);
    opens(&late).await;
    // It reclaims its releases with the next heartbeat.
    pass(&late, SECOND * 4).await;
    assert_eq!(extend().await, Extension::Extended);
}
