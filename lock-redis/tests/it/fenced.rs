//! A fenced store on a real server refuses a stale holder on read and write.

use leasehold::{
    ErrorKind, FencingToken, LeaseId, Locker,
    fenced::{Fence, FencedAccess, FencedStore},
};
use leasehold_redis::FencedRedis;
use leasehold_testkit::suite::check_fenced_store;

use crate::support::{RedisServer, without_recovery};

fn fence(token: u64, owner: u8) -> Fence {
    let (token, owner) = (FencingToken::new(token).unwrap(), LeaseId::from_bytes([owner; 16]));
    Fence { token, owner, shared: false }
}

fn is_stale<T>(access: &FencedAccess<T>) -> bool {
    matches!(access, FencedAccess::Stale(_))
}

async fn store(server: &RedisServer) -> FencedRedis {
    FencedRedis::connect(without_recovery(server)).await.unwrap()
}

#[tokio::test]
async fn a_fenced_store_on_redis_keeps_every_promise() {
    let server = RedisServer::start();
    check_fenced_store(&store(&server).await).await;
}

#[tokio::test]
async fn a_token_from_the_future_locks_nobody_out() {
    let server = RedisServer::start();
    let store = store(&server).await;
    let error = store.write("n", fence((1 << 53) - 1, 1), b"x").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert_eq!(store.write("n", fence(1, 1), b"y").await.unwrap(), FencedAccess::Done(()));
}

#[tokio::test]
async fn no_update_is_lost_when_a_paused_holder_wakes_up() {
    let server = RedisServer::start();
    let store = store(&server).await;
    let locker = Locker::new(without_recovery(&server).connect().await.unwrap());
    let paused = locker.acquire("n").await.unwrap();
    let shown = paused.fence();
    assert_eq!(store.read("n", shown).await.unwrap(), FencedAccess::Done(None));
    paused.release().await.unwrap();
    let next = locker.acquire("n").await.unwrap();
    assert_eq!(store.read("n", next.fence()).await.unwrap(), FencedAccess::Done(None));
    assert!(is_stale(&store.write("n", shown, b"1").await.unwrap()));
    assert_eq!(store.write("n", next.fence(), b"1").await.unwrap(), FencedAccess::Done(()));
}

#[tokio::test]
async fn a_foreign_value_is_left_alone() {
    let server = RedisServer::start();
    let store = store(&server).await;
    store.write("n", fence(1, 1), b"x").await.unwrap().or_lost().unwrap();
    let name = server.names().pop().unwrap();
    server.command(&["SET", &name, "theirs"]);
    assert_eq!(store.read("n", fence(2, 1)).await.unwrap_err().kind(), ErrorKind::Foreign);
    assert_eq!(server.command(&["GET", &name]).text(), "theirs");
}

#[tokio::test]
async fn a_store_that_could_lose_its_fences_is_not_connected_to() {
    let options = ["--maxmemory-policy", "allkeys-lru", "--maxmemory", "100mb"];
    let server = RedisServer::start_with(&options);
    let error = FencedRedis::connect(without_recovery(&server)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
}
