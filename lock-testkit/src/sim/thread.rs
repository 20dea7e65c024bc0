//! The background thread of a client's backend. Its tasks have an owner of their own, so they go
//! on while the client's own code is blocked.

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

use super::world::Tasks;

/// Set in the owner of a thread's tasks, beside the number of its client.
const THREAD: u32 = 1 << 31;

/// The owner of the tasks on this client's thread.
pub(super) const fn thread_of(client: u32) -> u32 {
    client | THREAD
}

/// The client whose tasks this owner has.
pub(super) const fn client_of(owner: u32) -> u32 {
    owner & !THREAD
}

#[derive(Debug)]
pub(super) struct Thread {
    tasks: Tasks,
    /// Whether one of its tasks is being polled.
    is_here: Arc<AtomicBool>,
}

impl Thread {
    pub(super) fn new(tasks: Tasks) -> Self {
        Self { tasks, is_here: Arc::default() }
    }
}

impl Spawn for Thread {
    fn spawn(&self, mut task: BoxFuture<'static, ()>) {
        let is_here = Arc::clone(&self.is_here);
        let task = poll_fn(move |context| {
            is_here.store(true, Relaxed);
            let polled = task.poll_unpin(context);
            is_here.store(false, Relaxed);
            polled
        });
        self.tasks.spawn_for(thread_of(self.tasks.client), task.boxed());
    }
}

impl SimulatedThread for Thread {
    fn call(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        if self.is_here.load(Relaxed) {
            return task;
        }
        let (task, (mut running, ended)) = (Arc::new(Mutex::new(task)), oneshot::channel::<()>());
        let lent = Arc::downgrade(&task);
        self.spawn(Box::pin(poll_fn(move |context| match lent.upgrade() {
            Some(task) if running.poll_canceled(context).is_pending() => {
                task.lock().poll_unpin(context)
            }
            _ => Poll::Ready(()),
        })));
        Box::pin(async move {
            let _owned_by_the_caller = task;
            let _dropped_at_its_end = ended.await;
        })
    }
}
