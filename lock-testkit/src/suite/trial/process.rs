//! Simulates the death of the second client's process by blocking its threads.

use std::{
    sync::{Arc, mpsc},
    thread,
};

use futures::future::BoxFuture;
use leasehold::{LockBackend, backend::AcquireRequest};
use tokio::runtime::{Builder, Runtime};

use super::Trial;

/// The second client, with a dedicated tokio runtime for the tasks that it spawns from now on.
pub(crate) struct Process {
    client: Arc<dyn LockBackend>,
    executor: Option<Runtime>,
    /// Dropping these unblocks the frozen threads.
    thaw: Vec<mpsc::Sender<()>>,
}

impl Trial {
    /// Moves the second client into a [`Process`], and continues the trial with the first alone.
    /// Marks the case as not applicable if there is no second client that can be frozen separately.
    pub(crate) async fn second_process(&self) -> Option<Process> {
        let second = self.take_second_client()?;

        let thread_of = async |client: &dyn LockBackend| {
            let runtime = client.runtime();
            runtime.is_background().then_some(runtime.run(async { thread::current().id() }).await)
        };
        let first_thread = thread_of(&*self.clients[0]).await;
        let second_thread = thread_of(&*second).await;
        let is_separate = second_thread.is_none() || second_thread != first_thread;
        self.require(
            "a second client that shares no thread with the first",
            is_separate.then_some(()),
        )?;

        let executor = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let executor = executor.unwrap_or_else(|error| panic!("no tokio runtime starts: {error}"));
        Some(Process { client: second, executor: Some(executor), thaw: Vec::new() })
    }
}

impl Process {
    /// Spawns an `acquire` that waits for at most `wait`.
    pub(crate) fn spawn_acquire(&self, request: AcquireRequest, wait: std::time::Duration) {
        let client = Arc::clone(&self.client);
        let deadline = client.runtime().now() + wait;
        self.spawn(Box::pin(async move { drop(client.acquire(&request, deadline).await) }));
    }

    /// Blocks the executor's thread and the client's background thread, and waits until both stop.
    pub(crate) fn freeze(&mut self) {
        let runtime = self.client.runtime().clone();
        let thaw = block_thread(|task| self.spawn(task));
        self.thaw.push(thaw);
        self.thaw.extend(runtime.is_background().then(|| block_thread(|task| runtime.spawn(task))));
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        if let Some(executor) = &self.executor {
            executor.spawn(task);
        }
    }
}

/// Blocks the thread on which `spawn` runs its task, until the returned value is dropped.
fn block_thread(spawn: impl FnOnce(BoxFuture<'static, ()>)) -> mpsc::Sender<()> {
    // Nothing is sent on these channels. Each signals by disconnecting.
    let (frozen_tx, frozen_rx) = mpsc::channel::<()>();
    let (thaw, thaw_rx) = mpsc::channel();

    spawn(Box::pin(async move {
        drop(frozen_tx);
        let _disconnected = thaw_rx.recv();
    }));

    let _disconnected = frozen_rx.recv();
    thaw
}

impl Drop for Process {
    fn drop(&mut self) {
        self.thaw.clear();
        if let Some(executor) = self.executor.take() {
            executor.shutdown_background();
        }
    }
}
