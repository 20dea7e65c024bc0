//! Tests that the stored format of plain keys stays readable.

use leasehold::{
    ErrorKind, Extension, Holder, LeaseId, LockBackend, Release, backend::AcquireRequest,
};

use super::connect;
use crate::support::{RedisServer, exclusive, expect_granted, key, long_ttl};

const ID: &str = "000102030405060708090a0b0c0d0e0f";
const LEASE: &str =
    "000102030405060708090a0b0c0d0e0f 1795000000000000 1795000000000000 0 - worker-7\tweb-1\t42";

#[tokio::test]
async fn stored_lease_can_be_inspected_extended_and_released() {
    let server = RedisServer::start();
    let plain = connect(&server).await;
    let id = LeaseId::from_hex(ID).unwrap();
    server.command(&["SET", "order:7", LEASE, "PX", "30000"]);

    let info = plain.inspect(&key("order:7")).await.unwrap().leases.remove(0);
    let holder = Holder::new("worker-7").unwrap().with_host("web-1").unwrap().with_pid(42);
    assert_eq!((info.known_token().unwrap().get(), &info.holder), (1_795_000_000_000_000, &holder));

    let extended = plain.extend(&key("order:7"), id, long_ttl()).await.unwrap();
    assert_eq!(extended, Extension::Extended);
    assert_eq!(plain.release(&key("order:7"), id).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn stored_token_and_tombstone_are_respected() {
    let server = RedisServer::start();
    let plain = connect(&server).await;
    let id = LeaseId::from_hex(ID).unwrap();
    server.command(&["SET", "lh:{order:7}:plain", "8000000000000000"]);
    server.command(&["SET", &format!("lh:{{order:7}}:gone:{ID}"), "r"]);

    let reused = plain.try_acquire(&AcquireRequest::new(key("order:7"), id, long_ttl())).await;
    assert_eq!(reused.unwrap_err().kind(), ErrorKind::IdReused);

    let token = expect_granted(&plain, &exclusive("order:7")).await.token;
    assert_eq!(token.get(), 8_000_000_000_000_001);
}
