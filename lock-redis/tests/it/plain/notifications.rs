//! Tests that keyspace notifications wake the waiters of a plain key.

use std::time::Duration;

use leasehold::{LockBackend, backend::Acquire};

use super::{ForeignClient, connect};
use crate::support::{RedisServer, eventually, exclusive};

/// Polling alone would be slower, since its backoff grows to 250 ms.
const MAX_MEDIAN_LATENCY: Duration = Duration::from_millis(40);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_wakes_when_another_library_releases_the_key() {
    let server = RedisServer::start_with(&["--notify-keyspace-events", "Kgx"]);
    let plain = connect(&server).await;
    let mut other = ForeignClient::new(&server);

    let mut latencies = Vec::new();
    for _ in 0..12 {
        assert!(other.try_lock("order:7"));
        let waiter = plain.clone();
        let request = exclusive("order:7");
        let key = request.key().clone();
        let id = request.id();
        let deadline = plain.runtime().now() + Duration::from_secs(60);
        let waiting = tokio::spawn(async move {
            let acquired = waiter.acquire(&request, deadline).await.unwrap();
            assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
            waiter.runtime().now()
        });

        eventually("the client subscribes", async || {
            server.subscribers("__keyspace@0__:order:7") == 1
        })
        .await;
        // Let the waiter's backoff grow.
        plain.runtime().sleep(Duration::from_millis(400)).await;

        let freed = plain.runtime().now();
        assert!(other.unlock("order:7"));
        latencies.push(waiting.await.unwrap().since(freed));
        plain.release(&key, id).await.unwrap();
    }

    latencies.sort_unstable();
    assert!(latencies[latencies.len() / 2] < MAX_MEDIAN_LATENCY, "{latencies:?}");

    eventually("the waiter unsubscribes", async || {
        let channels = server.command(&["PUBSUB", "CHANNELS", "__keyspace*"]).list();
        channels.is_empty()
    })
    .await;
}
