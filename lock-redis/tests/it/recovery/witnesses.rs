//! Tests how processes learn of each other's registrations between two heartbeats.

use futures::future::join_all;
use leasehold::Locker;

use super::*;
use crate::support::eventually;

fn subscribers(server: &RedisServer, channel: u32) -> i64 {
    let reply = server.command(&["PUBSUB", "NUMSUB", &format!("lh:entries:0:{channel}")]);
    reply.list().remove(1).int()
}

/// With all 100 processes listening, each registration would cost 100 messages.
#[tokio::test(flavor = "multi_thread")]
async fn registration_is_published_to_a_few_processes_of_a_fleet() {
    let server = RedisServer::start();
    let shared = leasehold::Runtime::background();
    let connecting = (0..100).map(|_| config(&server).runtime(shared.clone()).connect());
    let fleet: Vec<_> = join_all(connecting).await.into_iter().map(Result::unwrap).collect();
    eventually("all have subscribed", async || subscribers(&server, 0) == 100).await;

    let mut monitor = server.client();
    monitor.call(&["PSUBSCRIBE", "lh:entries:*"]).unwrap();
    expect_granted(&fleet[0], &lease("k", 30)).await;

    let channel = monitor.read().unwrap().list().remove(2).text();
    let listeners = subscribers(&server, channel.rsplit(':').next().unwrap().parse().unwrap());
    assert!((8..50).contains(&listeners), "{listeners} on {channel}");
}

#[tokio::test(flavor = "multi_thread")]
async fn process_that_has_never_locked_sends_no_ping() {
    let server = RedisServer::start();
    let idle = config(&server).connect().await.unwrap();
    eventually("it has subscribed", async || subscribers(&server, 0) == 1).await;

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
    assert_eq!(server.command(&["PUBSUB", "NUMSUB", "lh:epoch"]).list().remove(1).int(), 1);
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
