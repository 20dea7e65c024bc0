//! A backend whose clock moves only when a test says so, and which therefore makes no call unasked.

use std::time::Duration;

use leasehold::{
    LockBackend as _, Runtime, Timestamp, VirtualClock,
    backend::{Acquire, AcquireRequest},
};
use leasehold_postgres::{PostgresBackend, PostgresConfig};
use tokio::task::JoinHandle;

use crate::support::{LONG, RUNTIME, expect_in_time, request, wait_until};

/// Its tasks run on the test's thread.
pub(crate) struct Process {
    pub(crate) backend: PostgresBackend,
    pub(crate) clock: VirtualClock,
}

impl Process {
    pub(crate) async fn connect(config: PostgresConfig) -> Self {
        let process = Self::lazy(config);
        process.settle().await;
        process
    }

    pub(crate) fn lazy(config: PostgresConfig) -> Self {
        let (runtime, clock) = Runtime::manual(RUNTIME.entropy().unit().to_bits());
        Self { backend: config.runtime(runtime).connect_lazy().unwrap(), clock }
    }

    /// Waits until all calls so far have their responses. This takes one health check.
    pub(crate) async fn settle(&self) {
        self.clock.settle().await;
        expect_in_time("the health check", self.backend.health()).await.unwrap();
        self.clock.settle().await;
    }

    /// Moves the clock in one step, and lets the timers run.
    pub(crate) async fn skip(&self, time: Duration) {
        self.clock.jump_to(self.backend.runtime().now() + time);
        self.clock.settle().await;
    }

    /// Begins to wait for `key`.
    pub(crate) fn spawn_waiter(&self, key: &str) -> Waiter {
        let backend = self.backend.clone();
        let request = request(key, LONG * 10);
        Waiter(tokio::spawn(async move {
            let outcome = backend.acquire(&request, Timestamp::MAX).await;
            assert!(matches!(outcome, Ok(Acquire::Granted(_))), "{outcome:?}");
            request
        }))
    }

    /// Queues for a held key, and lets the waiter make its first poll, which starts to listen.
    pub(crate) async fn wait_and_poll(&self, key: &str) -> Waiter {
        let waiter = self.spawn_waiter(key);
        self.settle().await;
        self.skip(Duration::from_millis(20)).await;
        self.settle().await;
        waiter
    }

    /// Waits until the process has nothing to do for exactly this long.
    pub(crate) async fn wait_until_next_timer_is_in(&self, time: Duration) {
        let expected = Some(self.backend.runtime().now() + time);
        wait_until("the timer is set", || async { self.clock.next_deadline() == expected }).await;
    }
}

pub(crate) struct Waiter(JoinHandle<AcquireRequest>);

impl Waiter {
    pub(crate) async fn expect_granted(self) -> AcquireRequest {
        expect_in_time("the handoff", self.0).await.unwrap()
    }
}
