//! What the kinds of locks do alike on Redis and in memory, in real time, seen from two processes.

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

/// Two lockers that share nothing but the place where leases are kept.
struct Processes {
    one: Locker,
    other: Locker,
    store: Box<dyn FencedStore>,
    server: Option<Arc<RedisServer>>,
}

impl Processes {
    /// What is published from now on reaches nobody, until they have subscribed again.
    fn cut_subscriptions(&self) {
        if let Some(server) = &self.server {
            server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        }
    }
}

/// Runs `test` in memory, then on a server of its own.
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
