//! The background thread of a simulated process.

use futures::{channel::oneshot, future::BoxFuture};

use super::Spawn;

/// Stands for the thread of a [`background`](super::Runtime::background) runtime, so that a
/// simulator can run the code of a backend as it runs in production.
pub trait SimulatedThread: Spawn {
    /// Has the thread poll `task`. The returned future ends with the task, and drops the task if
    /// it is dropped before.
    fn call(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()>;
}

/// Has `task` polled by `thread`, as [`Runtime::run`](super::Runtime::run) says.
pub(super) fn call<T: Send + 'static>(
    task: BoxFuture<'static, T>,
    thread: &dyn SimulatedThread,
) -> BoxFuture<'static, T> {
    let (sender, output) = oneshot::channel();
    let called = thread.call(Box::pin(async move { drop(sender.send(task.await)) }));
    Box::pin(async move {
        called.await;
        match output.await {
            Ok(output) => output,
            // The simulated process has crashed.
            Err(oneshot::Canceled) => std::future::pending().await,
        }
    })
}
