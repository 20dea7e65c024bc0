//! Simulates the background thread of a client's backend. Its tasks have their own owner id in the
//! executor, so they keep running while the client's code is blocked.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
};

use futures::{FutureExt as _, channel::oneshot, future::BoxFuture};
use leasehold::{
    __internal::{Mutex, SimulatedThread},
    runtime::Spawn,
};

use crate::harness::sim::world::Spawner;

/// The bit that distinguishes a thread's owner id from its client's number.
const THREAD_BIT: u32 = 1 << 31;

/// Returns the owner id of a client's background thread.
pub(in crate::harness::sim) const fn thread_of(client: u32) -> u32 {
    client | THREAD_BIT
}

/// Returns the client to which an owner id belongs.
pub(in crate::harness::sim) const fn client_of(owner: u32) -> u32 {
    owner & !THREAD_BIT
}

#[derive(Debug)]
pub(in crate::harness::sim) struct Thread {
    spawner: Spawner,
    /// Whether one of its tasks is being polled.
    is_polling: Arc<AtomicBool>,
}

impl Thread {
    pub(in crate::harness::sim) fn new(spawner: Spawner) -> Self {
        Self { spawner, is_polling: Arc::default() }
    }
}

impl Spawn for Thread {
    fn spawn(&self, mut task: BoxFuture<'static, ()>) {
        let is_polling = Arc::clone(&self.is_polling);
        let task = poll_fn(move |context| {
            is_polling.store(true, Relaxed);
            let polled = task.poll_unpin(context);
            is_polling.store(false, Relaxed);
            polled
        });
        self.spawner.spawn_for(thread_of(self.spawner.client), task.boxed());
    }
}

impl SimulatedThread for Thread {
    /// Runs `task` on this thread. Dropping the returned future drops the task immediately.
    fn call(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        if self.is_polling.load(Relaxed) {
            return task;
        }

        // The caller owns the task, and the thread polls it through a weak reference. The channel
        // carries no value: each side notices when the other drops its end.
        let task = Arc::new(Mutex::new(task));
        let (mut running, ended) = oneshot::channel::<()>();
        let weak_task = Arc::downgrade(&task);
        self.spawn(Box::pin(poll_fn(move |context| match weak_task.upgrade() {
            Some(task) if running.poll_canceled(context).is_pending() => {
                task.lock().poll_unpin(context)
            }
            _ => Poll::Ready(()),
        })));

        Box::pin(async move {
            let _task = task;
            let _closed = ended.await;
        })
    }
}
