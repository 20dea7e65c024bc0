//! Tests that each kind of lock behaves the same on Redis and in memory, in real time.

mod common_methods;
mod fenced;
mod lease_loss;
mod lock_all;
mod min_hold;
mod reentrant;
mod semaphore;

use std::{sync::Arc, time::Duration};

use leasehold::{LockBackend, Locker, fenced::FencedStore};
use leasehold_memory::{FencedMemory, MemoryBackend};
use leasehold_redis::FencedRedis;

use crate::support::{RedisServer, without_recovery};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Two lockers that share only the storage of their leases.
struct Processes {
    one: Locker,
    other: Locker,
    store: Box<dyn FencedStore>,
    server: Option<Arc<RedisServer>>,
}

impl Processes {
    /// Closes all subscriptions, so that messages are lost until the lockers resubscribe.
    fn cut_subscriptions(&self) {
        if let Some(server) = &self.server {
            server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        }
    }
}

/// Runs `test` in memory, and then on a new Redis server.
#[expect(clippy::future_not_send, reason = "each test runs on one thread")]
async fn on_both(test: impl AsyncFn(Processes)) {
    let memory: Arc<dyn LockBackend> = Arc::new(MemoryBackend::new());
    test(Processes {
        one: Locker::new(Arc::clone(&memory)),
        other: Locker::new(memory),
        store: Box::new(FencedMemory::new()),
        server: None,
    })
    .await;

    let server = Arc::new(RedisServer::start());
    let process = async || Locker::new(without_recovery(&server).connect().await.unwrap());
    test(Processes {
        one: process().await,
        other: process().await,
        store: Box::new(FencedRedis::connect(without_recovery(&server)).await.unwrap()),
        server: Some(Arc::clone(&server)),
    })
    .await;
}
