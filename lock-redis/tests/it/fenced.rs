//! Tests that `FencedRedis` rejects the reads and writes of a stale holder.

use leasehold::{
    ErrorKind, FencingToken, LeaseId, Locker,
    fenced::{Fence, FencedAccess, FencedStore},
};
use leasehold_redis::FencedRedis;
use leasehold_testkit::suite::check_fenced_store;

use crate::support::{RedisServer, without_recovery};

fn fence(token: u64, owner: u8) -> Fence {
    let token = FencingToken::new(token).unwrap();
    let owner = LeaseId::from_bytes([owner; 16]);
    Fence { token, owner, shared: false }
}

fn is_stale<T>(access: &FencedAccess<T>) -> bool {
    matches!(access, FencedAccess::Stale(_))
}

async fn connect_store(server: &RedisServer) -> FencedRedis {
    FencedRedis::connect(without_recovery(server)).await.unwrap()
}

#[tokio::test]
async fn fenced_redis_passes_check_fenced_store() {
    let server = RedisServer::start();
    check_fenced_store(&connect_store(&server).await).await;
}

#[tokio::test]
async fn token_from_the_future_is_rejected_and_blocks_no_writer() {
    let server = RedisServer::start();
    let store = connect_store(&server).await;

    let error = store.write("n", fence((1 << 53) - 1, 1), b"x").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);

    assert_eq!(store.write("n", fence(1, 1), b"y").await.unwrap(), FencedAccess::Done(()));
}

#[tokio::test]
async fn stale_holder_cannot_write_after_the_next_holder_reads() {
    let server = RedisServer::start();
    let store = connect_store(&server).await;
    let locker = Locker::new(without_recovery(&server).connect().await.unwrap());

    let paused = locker.acquire("n").await.unwrap();
    let old_fence = paused.fence();
    assert_eq!(store.read("n", old_fence).await.unwrap(), FencedAccess::Done(None));
    paused.release().await.unwrap();

    let next = locker.acquire("n").await.unwrap();
    assert_eq!(store.read("n", next.fence()).await.unwrap(), FencedAccess::Done(None));

    assert!(is_stale(&store.write("n", old_fence, b"1").await.unwrap()));
    assert_eq!(store.write("n", next.fence(), b"1").await.unwrap(), FencedAccess::Done(()));
}

#[tokio::test]
async fn foreign_value_is_rejected_and_left_unchanged() {
    let server = RedisServer::start();
    let store = connect_store(&server).await;
    store.write("n", fence(1, 1), b"x").await.unwrap().or_lost().unwrap();

    let name = server.names().pop().unwrap();
    server.command(&["SET", &name, "theirs"]);
    assert_eq!(store.read("n", fence(2, 1)).await.unwrap_err().kind(), ErrorKind::Foreign);
    assert_eq!(server.command(&["GET", &name]).text(), "theirs");
}

#[tokio::test]
async fn connect_rejects_a_server_that_can_evict_fences() {
    let options = ["--maxmemory-policy", "allkeys-lru", "--maxmemory", "100mb"];
    let server = RedisServer::start_with(&options);

    let error = FencedRedis::connect(without_recovery(&server)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
}
