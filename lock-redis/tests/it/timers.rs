//! The timeouts of a backend that runs on its caller's executor.

use std::time::Duration;

use leasehold::{ErrorKind, Runtime, backend::AdminBackend as _};

use crate::support::{RedisServer, key, without_recovery};

#[tokio::test]
async fn a_silent_server_is_noticed_while_a_virtual_clock_stands_still() {
    let (server, (runtime, _clock)) = (RedisServer::start(), Runtime::manual(0));
    let config =
        without_recovery(&server).runtime(runtime).response_timeout(Duration::from_secs(1));
    let (backend, key) = (config.connect().await.unwrap(), key("k"));
    server.pause();
    let revoking = leasehold::__internal::timeout(
        Runtime::tokio().clock(),
        Duration::from_secs(30),
        backend.revoke(&key),
    )
    .await;
    assert_eq!(revoking.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
}
