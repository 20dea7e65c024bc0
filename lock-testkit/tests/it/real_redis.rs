//! What users do with a Redis of their test's own.

use std::time::Duration;

use leasehold::{Locker, Runtime};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::{RedisServer, Relay};

async fn locker(url: String) -> Locker {
    Locker::new(RedisBackend::connect(url).await.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_delays_and_cuts_off_one_client() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let (far, near) = (locker(relay.url()).await, locker(server.url()).await);
    let guard = far.lock("job").ttl(Duration::from_secs(3)).keep_alive().await.unwrap();

    let (runtime, delay) = (Runtime::tokio(), Duration::from_millis(50));
    relay.delay(delay);
    let began = runtime.now();
    assert!(far.inspect("job").await.unwrap().is_locked());
    assert!(runtime.now().since(began) >= delay * 2);
    relay.delay(Duration::ZERO);

    relay.partition();
    let next = near.lock("job").wait(Duration::from_secs(30)).await.unwrap();
    assert!(!guard.is_valid() && next.token() > guard.token());
    relay.heal();
    drop(next);
    let _again = far.lock("job").wait(Duration::from_secs(30)).await.unwrap();
}
