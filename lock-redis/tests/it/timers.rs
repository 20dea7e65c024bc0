//! Tests the timeouts of a backend that runs on its caller's executor.

use std::time::Duration;

use leasehold::{ErrorKind, Runtime, backend::AdminBackend as _};

use crate::support::{RedisServer, key, without_recovery};

#[tokio::test]
async fn response_timeout_fires_while_a_manual_clock_is_stopped() {
    let server = RedisServer::start();
    let (runtime, _clock) = Runtime::manual(0);
    let config =
        without_recovery(&server).runtime(runtime).response_timeout(Duration::from_secs(1));
    let backend = config.connect().await.unwrap();
    let key = key("k");

    server.pause();
    let result = leasehold::__internal::timeout(
        Runtime::tokio().clock(),
        Duration::from_secs(30),
        backend.revoke(&key),
    )
    .await;
    assert_eq!(result.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
}
