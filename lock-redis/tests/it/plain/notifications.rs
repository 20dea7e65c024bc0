//! Whoever waits for a plain key tries at once where the server says that it is free.

use std::time::Duration;

use leasehold::{LockBackend, backend::Acquire};

use super::{ForeignClient, connect};
use crate::support::{RedisServer, eventually, exclusive};

/// By polling alone most handoffs would take longer than that: its pauses are up to 250 ms.
const SOON: Duration = Duration::from_millis(40);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_hears_of_a_key_that_another_library_frees() {
    let server = RedisServer::start_with(&["--notify-keyspace-events", "Kgx"]);
    let (plain, mut other) = (connect(&server).await, ForeignClient::new(&server));
    let mut took = Vec::new();
    for _ in 0..12 {
        assert!(other.try_lock("order:7"));
        let (waits, request) = (plain.clone(), exclusive("order:7"));
        let (key, id) = (request.key().clone(), request.id());
        let until = plain.runtime().now() + Duration::from_secs(60);
        let waiting = tokio::spawn(async move {
            let acquired = waits.acquire(&request, until).await.unwrap();
            assert!(matches!(acquired, Acquire::Granted(_)), "{acquired:?}");
            waits.runtime().now()
        });
        eventually("it listens", async || {
            let listens = server.command(&["PUBSUB", "NUMSUB", "__keyspace@0__:order:7"]).list();
            listens[1].clone().int() == 1
        })
        .await;
        // By now its pauses are long.
        plain.runtime().sleep(Duration::from_millis(400)).await;
        let freed = plain.runtime().now();
        assert!(other.unlock("order:7"));
        took.push(waiting.await.unwrap().since(freed));
        plain.release(&key, id).await.unwrap();
    }
    took.sort_unstable();
    assert!(took[took.len() / 2] < SOON, "{took:?}");
    eventually("nobody listens", async || {
        let channels = server.command(&["PUBSUB", "CHANNELS", "__keyspace*"]).list();
        channels.is_empty()
    })
    .await;
}
