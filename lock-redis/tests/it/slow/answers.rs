//! Answers that come late, or not at all.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use futures::future::{join, join3};
use leasehold::ErrorKind;
use leasehold_redis::RedisConfig;

use super::*;
use crate::support::{Relay, cluster::Cluster, eventually, sentinels::watched};

/// Stands between one process and all its servers.
#[derive(Clone, Default)]
struct Network(Arc<Mutex<(BTreeMap<u16, Relay>, Duration)>>);

impl Network {
    /// The port that leads to this one.
    fn to(&self, port: u16) -> u16 {
        let (relays, delay) = &mut *self.0.lock().unwrap();
        let relay = relays.entry(port).or_insert_with(|| Relay::to_port(port));
        relay.delay(*delay);
        relay.port()
    }

    /// The settings for a url, as it is without this network.
    fn config(&self, url: &str) -> RedisConfig {
        let mut parts = url.split("127.0.0.1:");
        let scheme = parts.next().unwrap().to_owned();
        let url = parts.fold(scheme, |url, part| {
            let (port, rest) = part.split_at(part.find([',', '/']).unwrap_or(part.len()));
            format!("{url}127.0.0.1:{}{rest}", self.to(port.parse().unwrap()))
        });
        let network = self.clone();
        RedisBackend::builder(url).address_map(move |host, port| (host.into(), network.to(port)))
    }

    fn answers_take(&self, time: Duration) {
        let (relays, delay) = &mut *self.0.lock().unwrap();
        *delay = time / 2;
        relays.values().for_each(|relay| relay.delay(*delay));
    }

    fn connections(&self) -> usize {
        self.0.lock().unwrap().0.values().map(Relay::connections).sum()
    }
}

/// For longer than a lease lasts, each answer `takes` so long.
async fn costs_only_time(url: String, takes: Duration) {
    let (old, new) = (Network::default(), Network::default());
    let locker = Locker::new(old.config(&url).connect().await.unwrap());
    let guard = locker.lock("kept").keep_alive().await.unwrap();
    // In a Cluster these are on each server.
    let free = ["a", "b", "c"];
    for key in free {
        locker.lock(key).await.unwrap().finish().await.unwrap();
    }
    runtime().sleep(SECOND).await;
    let connections = old.connections();
    old.answers_take(takes);
    new.answers_take(takes);

    let waiting = async {
        for key in free.iter().cycle().take(5) {
            drop(locker.lock(*key).await.unwrap());
            runtime().sleep(SECOND * 2).await;
        }
    };
    let starting = async {
        let started = Locker::new(new.config(&url).connect().await.unwrap());
        drop(started.lock("new").await.unwrap());
    };
    join3(waiting, starting, runtime().sleep(locker.config().ttl().get() + SECOND * 5)).await;
    assert!(guard.is_valid(), "{:?}", guard.loss());
    assert_eq!(old.connections(), connections);
}

#[tokio::test(flavor = "multi_thread")]
async fn of_3_s_cost_no_lease_no_wait_and_no_connection() {
    let server = RedisServer::start();
    costs_only_time(server.tcp_url(), SECOND * 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_1_s_cost_nothing_with_a_replica() {
    let server = RedisServer::start();
    let _replica = RedisServer::replica_of(&server);
    let port = server.command(&["CONFIG", "GET", "port"]).list().remove(1).text();
    costs_only_time(format!("redis://127.0.0.1:{port}"), SECOND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_1_s_cost_nothing_with_sentinels() {
    let (_primary, _replica, sentinels) = watched();
    costs_only_time(sentinels.url(), SECOND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_1_s_cost_nothing_in_a_cluster() {
    let cluster = Cluster::start(3, true);
    costs_only_time(cluster.url(), SECOND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_1_s_cost_no_handoff() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let lockers = [process(relay.url()).await, process(relay.url()).await];
    let mut guard = lockers[0].lock("k").await.unwrap();
    relay.delay(SECOND / 2);
    for next in lockers.iter().cycle().skip(1).take(4) {
        let (token, mut drop_it) = (guard.token(), Some(guard));
        let releasing = async {
            runtime().sleep(SECOND * 3).await;
            drop(drop_it.take());
        };
        guard = join(next.lock("k").acquire(), releasing).await.0.unwrap();
        assert!(guard.token() > token);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_answers_a_try_fails_soon_and_a_loss_is_told_on_time() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let locker = process(relay.url()).await;
    let guard = locker.lock("kept").ttl(SECOND * 6).keep_alive().await.unwrap();
    relay.partition();
    let trying = async {
        for _ in 0..8 {
            let (tried, took) = timed(locker.try_acquire("k")).await;
            assert_eq!(tried.unwrap_err().kind(), ErrorKind::Unavailable);
            assert!(took < SECOND * 3 / 2, "{took:?}");
        }
    };
    let (_loss, told) = join(timed(guard.lost()), trying).await.0;
    assert!(told < SECOND * 13 / 2, "{told:?}");
    eventually("the silent connection is replaced", async || relay.connections() > 2).await;
}
