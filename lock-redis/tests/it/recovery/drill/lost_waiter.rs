//! The host of a process that merely waits is lost. Its connections stay open, and are silent.

use leasehold::backend::Grant;

use super::*;
use crate::support::{Relay, eventually, exclusive};

/// Starts to wait, and returns when the server has the waiter behind so many others.
async fn queue(
    backend: &RedisBackend,
    request: AcquireRequest,
    ahead: usize,
) -> tokio::task::JoinHandle<Grant> {
    let (its_own, key) = (backend.clone(), request.key().clone());
    let waiting = tokio::spawn(async move {
        match its_own.acquire(&request, its_own.runtime().now() + SECOND * 50).await.unwrap() {
            Acquire::Granted(grant) => grant,
            Acquire::TimedOut(held) => panic!("{held}"),
        }
    });
    eventually("it waits", async || backend.inspect(&key).await.unwrap().waiters.len() > ahead)
        .await;
    waiting
}

async fn costs_three_seconds(of_the_lost: AcquireRequest) {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let connect = async |url| RedisBackend::connect(url).await.unwrap();
    let (holder, lost) = (connect(server.url()).await, connect(relay.url()).await);
    let held = exclusive("k");
    granted(&holder, &held).await;
    let _never = queue(&lost, of_the_lost, 0).await;
    relay.partition();
    holder.release(held.key(), held.id()).await.unwrap();

    let (began, next) = (holder.runtime().now(), exclusive("k"));
    let grant = queue(&connect(server.url()).await, next.clone(), 0).await.await.unwrap();
    let pause = holder.runtime().now().since(began);
    assert!(pause < SECOND * 3 + ALLOWANCE, "{pause:?}");
    assert_eq!(grant.ttl, next.ttl());
}

#[tokio::test(flavor = "multi_thread")]
async fn g7_a_waiter_whose_host_is_lost_stops_its_key_for_three_seconds() {
    costs_three_seconds(exclusive("k")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_of_another_process_begins_with_its_whole_ttl() {
    let server = RedisServer::start();
    let (holder, waiter) = (config(&server).connect().await, config(&server).connect().await);
    let (holder, held, next) = (holder.unwrap(), exclusive("k"), exclusive("k"));
    granted(&holder, &held).await;
    let waiting = queue(&waiter.unwrap(), next.clone(), 0).await;
    holder.release(held.key(), held.id()).await.unwrap();
    assert_eq!(waiting.await.unwrap().ttl, next.ttl());
    let left = holder.inspect(held.key()).await.unwrap().leases[0].remaining;
    assert!(left > next.ttl().get() - SECOND * 10, "{left:?}");
}
