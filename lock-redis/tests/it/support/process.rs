//! A simulated client process that the test can pause.

use std::{future::Future, sync::Arc, time::Duration};

use leasehold::{
    LockBackend, Release, Result,
    backend::{Acquire, AcquireRequest},
};
use leasehold_redis::{RedisBackend, RedisConfig};
use tokio::{runtime::Runtime, task::JoinHandle};

use super::server::until;

fn executor() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// A backend on its own single-threaded executor. The process is paused, including its background
/// tasks, except while the test runs a future on it.
pub struct Process {
    runtime: Runtime,
    pub backend: Arc<RedisBackend>,
}

impl Process {
    pub fn start(config: RedisConfig) -> Self {
        let runtime = executor();
        let config = config.runtime(leasehold::Runtime::tokio());
        let backend = Arc::new(runtime.block_on(config.connect()).unwrap());
        Self { runtime, backend }
    }

    /// Starts another executor for an existing backend.
    pub fn start_with(backend: Arc<RedisBackend>) -> Self {
        Self { runtime: executor(), backend }
    }

    /// Spawns a task, which makes progress only while the process runs.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime.spawn(task)
    }

    /// Replaces the executor, which ends all tasks and connections. The same happens between tests
    /// that share a `static` backend.
    pub fn on_a_new_executor(self) -> Self {
        let Self { runtime, backend } = self;
        drop(runtime);
        Self { runtime: executor(), backend }
    }

    /// Runs the process until `work` completes.
    pub fn run<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.block_on(work)
    }

    /// Runs the process for `duration`.
    pub fn run_for(&self, duration: Duration) {
        // The timer is created inside the executor, whose clock the test may have advanced.
        self.run(async { self.backend.runtime().sleep(duration).await });
    }

    /// Spawns an `acquire` with a distant deadline, and runs the process until the request is
    /// queued behind `ahead` other waiters.
    pub fn enqueue(&self, request: &AcquireRequest, ahead: usize) -> JoinHandle<Result<Acquire>> {
        self.enqueue_with_timeout(request, ahead, Duration::from_secs(600))
    }

    pub fn enqueue_with_timeout(
        &self,
        request: &AcquireRequest,
        ahead: usize,
        timeout: Duration,
    ) -> JoinHandle<Result<Acquire>> {
        let waiting = self.spawn_acquire(request, timeout);
        until("the waiter is queued", || {
            self.run_for(Duration::from_millis(2));
            self.run(self.backend.inspect(request.key())).unwrap().waiters.len() > ahead
        });
        waiting
    }

    pub fn spawn_acquire(
        &self,
        request: &AcquireRequest,
        timeout: Duration,
    ) -> JoinHandle<Result<Acquire>> {
        let backend = Arc::clone(&self.backend);
        let request = request.clone();
        let deadline = backend.runtime().now() + timeout;
        self.runtime.spawn(async move { backend.acquire(&request, deadline).await })
    }

    /// Runs the process until the spawned `acquire` returns, and panics unless it was granted.
    pub fn wait_for_grant(
        &self,
        waiting: JoinHandle<Result<Acquire>>,
    ) -> leasehold::backend::Grant {
        match self.join(waiting).unwrap() {
            Acquire::Granted(grant) => grant,
            Acquire::TimedOut(held) => panic!("timed out: {held}"),
        }
    }

    /// Runs the process until the spawned `acquire` returns, and panics after 20 s.
    pub fn join(&self, waiting: JoinHandle<Result<Acquire>>) -> Result<Acquire> {
        let clock = self.backend.runtime().clone();
        let deadline = clock.now() + Duration::from_secs(20);
        let result = self.run(leasehold::timeout_at(clock.clock(), deadline, waiting));
        result.unwrap_or_else(|| panic!("the wait does not end")).unwrap()
    }
}

/// Releases a lease, and panics unless it was still held.
pub fn expect_released(process: &Process, request: &AcquireRequest) {
    let released = process.run(process.backend.release(request.key(), request.id()));
    assert_eq!(released.unwrap(), Release::Released);
}
