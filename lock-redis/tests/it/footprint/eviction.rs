//! Tests locks on a server that is also a cache, and so has an eviction policy.

use std::{collections::BTreeSet, time::Duration};

use leasehold::{
    ErrorKind, Extension, LockBackend, Locker,
    backend::{AcquireRequest, TryAcquire},
    fenced::FencedStore as _,
};
use leasehold_redis::{FencedRedis, PlainRedis, RedisBackend};

use super::{config, per_lock_names, pttl};
use crate::{
    least_privilege::{allow, rule},
    support::{
        RedisServer, cluster::Cluster, eventually, exclusive, expect_granted, expect_held, id, key,
        long_ttl, runtime, shared, ttl_ms,
    },
};

fn start_with_policy(policy: &str) -> RedisServer {
    RedisServer::start_with(&["--maxmemory", "8mb", "--maxmemory-policy", policy])
}

/// Forces evictions by writing three times the server's memory, and then deletes that data.
fn flood(server: &RedisServer) {
    let mut client = server.client();
    let value = "x".repeat(20_000);
    let names: Vec<_> = (0..1_200).map(|number| format!("cache:{number}")).collect();
    for name in &names {
        // This TTL is longer than any lock's, so `volatile-ttl` would evict the locks first.
        client.call(&["SET", name, &value, "EX", "999999"]).unwrap();
    }
    assert_ne!(server.info("stats", "evicted_keys").unwrap(), "0");

    client
        .call(&["DEL"].into_iter().chain(names.iter().map(String::as_str)).collect::<Vec<_>>())
        .unwrap();
}

/// Acquires `count` keys, alternating between exclusive leases and permits.
async fn hold(backend: &RedisBackend, count: usize) -> Vec<AcquireRequest> {
    let names = (0..count).map(|number| (number % 2, format!("k{number}")));
    let leases =
        names.map(|(odd, name)| if odd == 1 { shared(&name, 1, 1) } else { exclusive(&name) });
    let leases: Vec<_> = leases.collect();
    for lease in &leases {
        expect_granted(backend, lease).await;
    }
    leases
}

async fn assert_none_lost(holder: &RedisBackend, other: &RedisBackend, leases: &[AcquireRequest]) {
    for lease in leases {
        expect_held(other, &exclusive(lease.key())).await;
        let extended = holder.extend(lease.key(), lease.id(), long_ttl()).await.unwrap();
        assert_eq!(extended, Extension::Extended, "{}", lease.key());
    }
    expect_granted(other, &exclusive("fresh")).await;
}

/// This must work without additional ACL permissions.
#[tokio::test(flavor = "multi_thread")]
async fn no_lease_and_no_fence_is_evicted_under_a_volatile_policy() {
    for policy in ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"] {
        let server = start_with_policy(policy);
        allow(&server, &rule("locks"));
        allow(&server, "+hmget");
        let config = config(server.url_as("locks", "pw"));

        let holder = config.clone().connect().await.unwrap();
        let leases = hold(&holder, 200).await;
        let store = FencedRedis::connect(config.clone()).await.unwrap();
        let locker = Locker::new(holder.clone());
        let guard = locker.lock("stock").keep_alive().await.unwrap();
        store.write("stock", guard.fence(), b"41").await.unwrap().or_lost().unwrap();

        flood(&server);
        assert_none_lost(&holder, &config.connect().await.unwrap(), &leases).await;
        let stock = store.read("stock", guard.fence()).await.unwrap().or_lost().unwrap();
        assert_eq!(stock.as_deref(), Some(&b"41"[..]), "{policy}");
        assert_eq!(["lh:life", "lh:here"].map(|name| pttl(&server, name)), [-1; 2]);
    }
}

#[tokio::test]
async fn connect_rejects_eviction_policies_that_cannot_be_made_safe() {
    let allkeys = start_with_policy("allkeys-lru");
    let volatile = start_with_policy("volatile-lru");

    for (error, policy) in [
        (config(allkeys.url()).connect().await.unwrap_err(), "allkeys-lru"),
        (FencedRedis::connect(config(allkeys.url())).await.unwrap_err(), "allkeys-lru"),
        (PlainRedis::connect(config(volatile.url())).await.unwrap_err(), "volatile-lru"),
    ] {
        assert_eq!(error.kind(), ErrorKind::Unsupported);
        assert!(error.to_string().contains(policy), "{error}");
    }
}

/// Abandons some leases, and asserts that an idle process sweeps the expired ones.
async fn assert_sweeps(url: String, servers: &[&RedisServer]) {
    let set_acl = |rule| {
        for server in servers {
            server.command(&["ACL", "SETUSER", "default", rule]);
        }
    };
    // Otherwise the holder's own first sweep may come after its leases have expired.
    set_acl("-scan");
    let crashed = config(url.clone()).connect().await.unwrap();
    for number in 0..20 {
        let brief = AcquireRequest::new(key(&format!("k{number}")), id(), ttl_ms(50));
        let mode = [exclusive("k").mode(), shared("k", 1, 2).mode()][number % 2];
        expect_granted(&crashed, &brief.with_mode(mode, 1).unwrap()).await;
    }
    expect_granted(&crashed, &exclusive("live")).await;
    drop(crashed);

    let left = || servers.iter().flat_map(|server| per_lock_names(server)).collect::<Vec<_>>();
    assert!(
        servers
            .iter()
            .all(|server| per_lock_names(server).iter().all(|name| pttl(server, name) == -1))
    );
    assert!(left().len() > 20);

    set_acl("+scan");
    let _idle = config(url).connect().await.unwrap();
    eventually("only the live lease is left", async || left() == ["lh:{live}"]).await;
}

/// Each process takes one lock and exits, long before its first periodic sweep.
#[tokio::test(flavor = "multi_thread")]
async fn short_lived_processes_sweep_each_others_records() {
    let server = start_with_policy("volatile-lru");
    let hold = Duration::from_millis(50);
    let run_job = async |name: &str, hold| {
        let locker = Locker::new(config(server.url()).connect().await.unwrap());
        locker.lock(name).min_hold(hold).await.unwrap().finish().await.unwrap();
        assert!(locker.shutdown(Duration::from_secs(10)).await.is_clean());
    };
    run_job("first", Duration::from_secs(600)).await;

    let scans = server.calls("scan");
    for number in 0..10 {
        run_job(&format!("event:{number}"), hold).await;
    }
    runtime().sleep(hold).await;
    run_job("last", Duration::from_secs(600)).await;

    let pinned = || {
        let names = per_lock_names(&server).into_iter();
        names.filter(|name| pttl(&server, name) == -1).collect::<BTreeSet<_>>()
    };
    eventually("only the live holds lack a TTL", async || {
        pinned().iter().eq(["lh:{first}", "lh:{last}"])
    })
    .await;
    assert!(server.calls("scan") - scans <= 2 * 11);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_a_crashed_holder_are_swept() {
    let server = start_with_policy("volatile-lru");
    assert_sweeps(server.url(), &[&server]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_a_crashed_holder_are_swept_in_a_cluster() {
    let cluster = Cluster::start(2, false);
    let servers: Vec<_> = cluster.nodes.iter().map(|node| &node.server).collect();
    for server in &servers {
        server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    }

    assert_sweeps(cluster.url(), &servers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_pinned_when_the_policy_becomes_volatile() {
    let server = start_with_policy("noeviction");
    let holder = config(server.url()).connect().await.unwrap();
    let leases = hold(&holder, 40).await;

    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-ttl"]);
    let are_pinned = async || server.names().iter().all(|name| pttl(&server, name) == -1);
    eventually("no Redis key has a TTL", are_pinned).await;

    flood(&server);
    assert_none_lost(&holder, &config(server.url()).connect().await.unwrap(), &leases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_granted_while_the_policy_is_allkeys() {
    let server = start_with_policy("noeviction");
    let holder = config(server.url()).connect().await.unwrap();
    let others = [config(server.url()), config(server.url()).without_quarantine()];
    let others =
        futures::future::try_join_all(others.map(|config| config.connect())).await.unwrap();
    let store = FencedRedis::connect(config(server.url())).await.unwrap();
    let fence = Locker::new(holder.clone()).acquire("stock").await.unwrap().fence();
    let leases = hold(&holder, 40).await;

    server.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-random"]);
    // Clients cache the server's settings for this long.
    runtime().sleep(Duration::from_secs(1)).await;
    flood(&server);

    for other in &others {
        let attempts =
            leases.iter().map(async |lease| other.try_acquire(&exclusive(lease.key())).await);
        let outcomes = futures::future::join_all(attempts).await;
        assert!(!outcomes.iter().any(|outcome| matches!(outcome, Ok(TryAcquire::Granted(_)))));
        let error = other.health().await.unwrap_err();
        assert!(error.to_string().contains("allkeys-random"), "{error}");
    }
    assert_eq!(store.read("stock", fence).await.unwrap_err().kind(), ErrorKind::Unsupported);

    server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    eventually("locks are granted again", async || {
        matches!(others[0].try_acquire(&exclusive("fresh")).await, Ok(TryAcquire::Granted(_)))
    })
    .await;
}
