//! A fleet in which only some processes read the list of all.

use std::sync::Arc;

use futures::future::join_all;
use leasehold::{
    Runtime,
    runtime::{Entropy, OsEntropy},
};

use super::*;
use crate::support::{Relay, eventually};

/// More than read the list in each heartbeat.
const FLEET: u32 = 40;

/// Loses every draw. Lease ids stay random.
#[derive(Debug)]
struct Unlucky;

impl Entropy for Unlucky {
    fn fill(&self, bytes: &mut [u8]) {
        if bytes.len() == 4 { bytes.fill(0) } else { OsEntropy.fill(bytes) }
    }
}

async fn unlucky(server: &RedisServer) -> RedisBackend {
    let runtime = Runtime::background().with_entropy(Arc::new(Unlucky));
    config(server).runtime(runtime).connect().await.unwrap()
}

async fn holder(url: String, name: String) -> (Locker, Guard) {
    let locker = Locker::new(at(url).connect().await.unwrap());
    let guard = locker.lock(name).keep_alive().await.unwrap();
    (locker, guard)
}

/// Their heartbeats are spread evenly, so one of them has always just read the list.
async fn fleet(relay: &Relay) -> Vec<(Locker, Guard)> {
    let start = async |number| {
        Runtime::tokio().sleep(SECOND * 3 * number / FLEET).await;
        holder(relay.url(), format!("key-{number}")).await
    };
    join_all((0..FLEET).map(start)).await
}

/// The only process that is back after a restart has an old copy of the list, without the holder of
/// the key `late`. `holds`: whether it holds a lease itself.
async fn waits_for_a_recent_registry(holds: bool) {
    let mut server = RedisServer::start();
    let relay = Relay::to(&server);
    let mut fleet = fleet(&relay).await;
    let unlucky = unlucky(&server).await;
    if holds {
        granted(&unlucky, &lease("own", 3_600)).await;
    }
    fleet.push(holder(relay.url(), "late".to_owned()).await);
    pass(&unlucky, SECOND * 7).await;

    relay.partition();
    server.restart_empty();
    // By then it could have reclaimed for all that it can name.
    let until = unlucky.runtime().now() + SECOND * 8;
    while unlucky.runtime().now() < until {
        let tried = unlucky.try_acquire(&lease("late", 1)).await;
        assert!(!matches!(tried, Ok(TryAcquire::Granted(_))), "two hold one key");
        pass(&unlucky, SECOND / 4).await;
    }
    let awaited = held(&unlucky, &lease("late", 1)).await.holders;
    assert!(awaited.iter().any(|it| it.to_string().contains("whose list")), "{awaited:?}");

    relay.heal();
    let pause = opens(&unlucky).await;
    assert!(pause < SECOND * 3 + ALLOWANCE, "{pause:?}");
    is_held(&unlucky, "late").await;
    for (_locker, guard) in fleet {
        guard.finish().await.expect("a lease is lost");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_with_an_old_registry_keeps_the_server_closed_until_a_recent_one_comes() {
    waits_for_a_recent_registry(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_process_with_an_old_registry_keeps_the_server_closed_until_a_recent_one_comes() {
    waits_for_a_recent_registry(false).await;
}

/// Nobody else has read the list in the last seconds before the restart.
#[tokio::test(flavor = "multi_thread")]
async fn the_only_process_in_contact_gets_the_registry_itself() {
    let mut server = RedisServer::start();
    let relay = Relay::to(&server);
    let _fleet = fleet(&relay).await;
    let unlucky = unlucky(&server).await;
    relay.partition();
    pass(&unlucky, SECOND * 7).await;
    server.restart_empty();
    relay.heal();
    let pause = opens(&unlucky).await;
    assert!(pause < SECOND * 5 + ALLOWANCE, "{pause:?}");
    is_held(&unlucky, "key-0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_has_kept_its_registry_waits_for_no_other() {
    let mut server = RedisServer::start();
    let relay = Relay::to(&server);
    let _fleet = fleet(&relay).await;
    let unlucky = unlucky(&server).await;
    pass(&unlucky, SECOND * 7).await;
    relay.partition();
    server.restart_with_data();
    eventually("it is back", async || unlucky.health().await.is_ok()).await;
    let pause = opens(&unlucky).await;
    assert!(pause < SECOND * 5 + ALLOWANCE, "{pause:?}");
    is_held(&unlucky, "key-0").await;
}
