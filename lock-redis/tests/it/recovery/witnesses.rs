//! Tests how processes learn of each other's registrations between two heartbeats.

use futures::future::join_all;
use leasehold::Locker;

use super::*;
use crate::support::eventually;

/// The channel for registry entries to which every process subscribes.
const FIRST_CHANNEL: &str = "lh:entries:0:0";

/// With all 100 processes listening, each registration would cost 100 messages.
#[tokio::test(flavor = "multi_thread")]
async fn registration_is_published_to_a_few_processes_of_a_fleet() {
    let server = RedisServer::start();
    let shared = leasehold::Runtime::background();
    let connecting = (0..100).map(|_| config(&server).runtime(shared.clone()).connect());
    let fleet: Vec<_> = join_all(connecting).await.into_iter().map(Result::unwrap).collect();
    eventually("all have subscribed", async || server.subscribers(FIRST_CHANNEL) == 100).await;

    let mut monitor = server.client();
    monitor.call(&["PSUBSCRIBE", "lh:entries:*"]).unwrap();
    expect_granted(&fleet[0], &lease("k", 30)).await;

    let channel = monitor.read().unwrap().list().remove(2).text();
    let listeners = server.subscribers(&channel);
    assert!((8..50).contains(&listeners), "{listeners} on {channel}");
}

/// A fleet that returns after a data loss announces manifests whose pieces the listeners may lack.
#[tokio::test(flavor = "multi_thread")]
async fn missing_pieces_are_read_without_a_heartbeat() {
    let server = RedisServer::start();
    let listener = config(&server).connect().await.unwrap();
    eventually("it has subscribed", async || server.subscribers(FIRST_CHANNEL) == 1).await;

    let mut monitor = server.client();
    monitor.call(&["SUBSCRIBE", FIRST_CHANNEL]).unwrap();
    expect_granted(&listener, &lease("k", 61)).await;
    let message = monitor.read().unwrap().list().remove(2).text();
    let [change, _name, head] = message.lines().take(3).collect::<Vec<_>>()[..] else {
        panic!("{message}");
    };

    // Each heartbeat renews the entry of its process with `ZADD`.
    let before = server.calls("zadd");
    for number in 0..30 {
        let scripts = server.calls("evalsha");
        let without_pieces = format!("{change}\nother{number}\n{head}\n\n");
        server.command(&["PUBLISH", FIRST_CHANNEL, &without_pieces]);
        eventually("the pieces are requested", async || server.calls("evalsha") > scripts).await;
    }
    let writes = server.calls("zadd") - before;
    assert!(writes < 30, "{writes} writes for 30 messages");
}

#[tokio::test(flavor = "multi_thread")]
async fn process_that_has_never_locked_sends_no_ping() {
    let server = RedisServer::start();
    let idle = config(&server).connect().await.unwrap();
    eventually("it has subscribed", async || server.subscribers(FIRST_CHANNEL) == 1).await;

    let before = server.calls("ping");
    sleep(&idle, SECOND * 7).await;
    assert_eq!(server.calls("ping"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn acl_without_the_entry_channels_keeps_its_subscription() {
    let server = RedisServer::start();
    let channels = ["&lh:process:*", "&lh:epoch", "&lh:revoked", "&lh:revoked:keys"];
    let user = ["ACL", "SETUSER", "listed", "on", ">secret", "~lh:*", "+@all", "resetchannels"];
    server.command(&[&user[..], &channels].concat());

    let backend = defaults(server.url_as("listed", "secret")).connect().await.unwrap();
    let locker = Locker::new(backend.clone());
    let guard = locker.acquire("k").await.unwrap();
    eventually("the channel is denied", async || server.refusals("NOPERM") > 0).await;

    let handshakes = server.calls("hello");
    sleep(&backend, SECOND * 4).await;
    assert_eq!(server.calls("hello"), handshakes);
    assert_eq!(server.subscribers("lh:epoch"), 1);
    guard.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn user_without_any_channel_tries_to_subscribe_once_before_its_first_lock() {
    let server = RedisServer::start();
    server.command(&["ACL", "SETUSER", "mute", "on", ">secret", "~*", "+@all", "resetchannels"]);
    let backend = defaults(server.url_as("mute", "secret")).connect().await.unwrap();
    eventually("the channel is denied", async || server.refusals("NOPERM") > 0).await;

    let handshakes = server.calls("hello");
    sleep(&backend, SECOND * 4).await;
    assert_eq!(server.calls("hello"), handshakes);
    expect_granted(&backend, &lease("k", 30)).await;
}
