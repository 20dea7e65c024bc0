//! Tests connections that acknowledge all bytes but never respond, and servers that are only
//! stalled.

use futures::future::join;
use leasehold::{Config, ErrorKind, Extension};

use super::*;

/// The holder must find the successor before its quarantine ends and a new process gets the key.
#[tokio::test(flavor = "multi_thread")]
async fn holder_reclaims_on_the_successor_of_a_hung_server() {
    let trial = async |hangs_for: Duration| {
        let [old, new] = [(); 2].map(|()| RedisServer::start());
        let address = Relay::to(&old);
        let guard = connect_locker(address.url()).await.lock("k").keep_alive().await.unwrap();

        old.pause();
        runtime().sleep(hangs_for).await;
        address.redirect(&new);

        let error =
            connect_locker(address.url()).await.lock("k").wait(SECOND * 2).await.unwrap_err();
        assert!(error.held().is_some_and(|held| held.reason == ContentionReason::Lease), "{error}");
        guard.finish().await.unwrap();
    };

    for trial in [0, 1_600, 4_700].map(|ms| tokio::spawn(trial(Duration::from_millis(ms)))) {
        trial.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_and_waits_survive_a_silent_connection() {
    let server = RedisServer::start();
    let _replica = RedisServer::replica_of(&server);
    let relay = Relay::to(&server);
    let backend = RedisBackend::connect(relay.url()).await.unwrap();
    let config = Config::builder().renew_timeout(SECOND / 2).build().unwrap();
    let locker = Locker::with_config(backend, config);

    let unreplicated = locker.lock("new").await.unwrap();
    let short = locker.lock("short").ttl(SECOND * 5).keep_alive().await.unwrap();
    let manual = locker.lock("by hand").ttl(SECOND * 5).await.unwrap();

    relay.silence();
    locker.lock("free").wait(SECOND * 3).await.unwrap().finish().await.unwrap();
    assert_eq!(manual.extend(SECOND * 30).await.unwrap(), Extension::Extended);

    runtime().sleep(SECOND * 6).await;
    assert_eq!([unreplicated, short, manual].map(|guard| guard.loss()), [None; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn try_acquire_recovers_soon_after_the_response_timeout() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let config = RedisConfig::new(relay.url()).response_timeout(SECOND / 5);
    let locker = Locker::new(config.connect().await.unwrap());

    relay.silence();
    let trying = eventually("a request succeeds", async || locker.try_acquire("k").await.is_ok());
    let ((), took) = timed(trying).await;
    assert!(took < SECOND * 3 / 2, "{took:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn write_pause_fails_no_operation_and_costs_three_connections() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let locker = connect_locker(relay.url()).await;
    let guard = locker.lock("kept").keep_alive().await.unwrap();
    eventually("the client subscribes", async || relay.connections() == 2).await;

    server.command(&["CLIENT", "PAUSE", "7000", "WRITE"]);
    locker.lock("free").await.unwrap().finish().await.unwrap();
    guard.finish().await.unwrap();

    assert_eq!(server.calls("hello"), 5);
    assert_eq!(relay.connections(), 6, "one is a knock");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_leaves_a_paused_primary_when_its_address_moves() {
    let old = RedisServer::start();
    let new = RedisServer::replica_of(&old);
    let address = Relay::to(&old);
    let locker = connect_locker(address.url()).await;
    let guard = locker.lock("k").ttl(SECOND * 10).keep_alive().await.unwrap();
    // Let the holder's entry reach the replica.
    runtime().sleep(SECOND * 7).await;

    old.command(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    runtime().sleep(SECOND * 2).await;

    new.command(&["REPLICAOF", "NO", "ONE"]);
    address.redirect(&new);
    runtime().sleep(SECOND * 9).await;
    guard.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connection_is_replaced_despite_maxclients() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let locker = connect_locker(relay.url()).await;
    let guard = locker.lock("kept").keep_alive().await.unwrap();
    eventually("the client subscribes", async || relay.subscriptions() > 0).await;

    server.command(&["CONFIG", "SET", "maxclients", "2"]);
    relay.silence();
    let (granted, took) = timed(locker.lock("free").wait(SECOND * 20).acquire()).await;
    granted.unwrap().finish().await.unwrap();
    assert!(took > SECOND * 3, "the server was not full: {took:?}");
    guard.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_lazy_waits_for_a_new_server_but_not_a_slow_one() {
    let server = RedisServer::start();
    let lazy = |url| Locker::new(RedisConfig::new(url).connect_lazy().unwrap());
    assert!(lazy(server.url()).try_acquire("first").await.unwrap().is_some());

    let [slow, silent] = [(); 2].map(|()| Relay::to(&server));
    slow.delay(SECOND * 2 / 5);
    silent.partition();
    let [on_slow, on_silent] = [&slow, &silent].map(|relay| lazy(relay.url()));

    let both = join(on_slow.try_acquire("k"), on_silent.lock("k").wait(SECOND).acquire());
    let ((try_result, wait_result), took) = timed(both).await;
    assert_eq!(
        [try_result.unwrap_err().kind(), wait_result.unwrap_err().kind()],
        [ErrorKind::Unavailable; 2]
    );
    assert!(took < SECOND * 5 / 2, "{took:?}");

    drop(on_slow.lock("k").wait(SECOND * 20).await.expect("connecting must continue"));
}

#[tokio::test(flavor = "multi_thread")]
async fn stall_causes_no_reconnect_and_waits_end_at_their_deadline() {
    let server = RedisServer::start();
    let backend = RedisBackend::connect(server.tcp_url()).await.unwrap();
    wait_out_quarantine(&backend).await;
    let before = server.calls("client|setname") + server.calls("client");

    server.pause();
    let deadline = backend.runtime().now() + SECOND * 9;
    let (waited, took) = timed(backend.acquire(&lease("k", 30), deadline)).await;
    server.resume();
    assert_eq!(waited.unwrap_err().kind(), ErrorKind::Unavailable);
    assert!(took < SECOND * 12, "{took:?}");

    wait_out_quarantine(&backend).await;
    let opened = server.calls("client|setname") + server.calls("client") - before;
    assert!(opened <= 1, "{opened} connections, where only the subscription may be new");
}

/// Such a process sends no heartbeats, and requests no confirmations.
#[tokio::test(flavor = "multi_thread")]
async fn process_without_quarantine_leaves_a_replaced_hung_primary() {
    let cluster = crate::support::cluster::Cluster::start(1, true);
    let backend = RedisConfig::new(cluster.nodes[0].url()).without_quarantine().connect().await;
    let backend = backend.unwrap();
    let replica = &cluster.nodes[1].server;

    cluster.nodes[0].server.pause();
    runtime().sleep(SECOND * 7).await;
    assert_eq!(replica.calls("hello"), 1, "the lookups share one connection");
    replica.command(&["CLUSTER", "FAILOVER", "TAKEOVER"]);

    let pause = wait_out_quarantine(&backend).await;
    assert!(pause < SECOND * 4, "{pause:?}");
}

#[cfg(feature = "__tls")]
#[tokio::test(flavor = "multi_thread")]
async fn first_try_acquire_waits_for_a_distant_tls_server() {
    let secured = crate::support::secured::secured();
    let near = connect_locker(secured.server.url()).await;
    near.lock("scripts").await.unwrap().finish().await.unwrap();
    let far = Relay::to_port(secured.port);
    far.delay(Duration::from_millis(190));

    let config = RedisConfig::new(format!("rediss://localhost:{}", far.port()));
    let backend = config.root_certificate(secured.authority.clone()).connect_lazy().unwrap();
    assert!(Locker::new(backend).try_acquire("k").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_first_seed_delays_connect_only_briefly() {
    let cluster = crate::support::cluster::Cluster::start(3, false);
    drop(connect_locker(cluster.url()).await);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = cluster.nodes[0].url().replace("//", &format!("//{},", silent.local_addr().unwrap()));

    let (locker, took) = timed(connect_locker(url)).await;
    assert!(took < SECOND * 2, "{took:?}");
    assert!(locker.try_acquire("k").await.unwrap().is_some());
}
