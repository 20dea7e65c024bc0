//! A background task of a locker. Each executor that uses the locker has such a task, but only one
//! of the tasks works. When the executor of that task ends, the task of another executor takes
//! over.

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use tokio::sync::Notify;

use crate::{Runtime, Timestamp, mutex::Mutex};

/// Decides which of these tasks works. A locker may outlive the executor that it was first used on,
/// for example as a `static` in tests. The task then ends with that executor, and the task on
/// another one continues its work.
#[derive(Clone, Debug, Default)]
pub(crate) struct Worker(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    working: AtomicBool,
    ended: Notify,
    /// The executors that have a task.
    executors: Mutex<Vec<u64>>,
    /// The number of one of these executors plus 1, or 0. It makes the usual case fast: most
    /// lockers are used on a single executor.
    latest: AtomicU64,
}

impl Worker {
    /// Whether a task is at work.
    pub(crate) fn is_running(&self) -> bool {
        self.0.working.load(Ordering::Acquire)
    }

    /// Whether no other executor has a task that could take over.
    pub(super) fn is_last(&self) -> bool {
        self.0.executors.lock().len() <= 1
    }

    /// Starts `task` on the current executor, whose number is `executor`, unless that has one
    /// already. If no task can be started here, a task on another executor is enough.
    pub(crate) fn ensure<F>(&self, runtime: &Runtime, executor: u64, task: impl FnOnce() -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let known = executor.wrapping_add(1);
        if self.0.latest.load(Ordering::Acquire) == known {
            return;
        }

        let mut executors = self.0.executors.lock();
        let elsewhere = !executors.is_empty() && !runtime.can_spawn();
        if elsewhere || executors.contains(&executor) {
            return;
        }

        // The task is made before another thread can see this executor and go on. The keeper
        // subscribes to revocations here, and no lease may be granted before that.
        let task = task();
        executors.push(executor);
        drop(executors);
        self.0.latest.store(known, Ordering::Release);

        let registration = Registration { shared: Arc::clone(&self.0), executor };
        runtime.spawn(Box::pin(async move {
            let _working = registration.shared.lock_work().await;
            task.await;
        }));
    }
}

impl Shared {
    /// Waits until no other task is at work. The work lock goes to whichever task runs first,
    /// because the executor of another may be blocked.
    async fn lock_work(&self) -> WorkGuard<'_> {
        loop {
            let ended = self.ended.notified();
            if !self.working.swap(true, Ordering::AcqRel) {
                return WorkGuard(self);
            }
            ended.await;
        }
    }
}

/// Held by the one task that is at work.
struct WorkGuard<'a>(&'a Shared);

impl Drop for WorkGuard<'_> {
    fn drop(&mut self) {
        self.0.working.store(false, Ordering::Release);
        self.0.ended.notify_waiters();
    }
}

/// Registers an executor as having a task, whether active or on standby, until dropped.
struct Registration {
    shared: Arc<Shared>,
    executor: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.shared.executors.lock().retain(|other| *other != self.executor);

        let known = self.executor.wrapping_add(1);
        let _other =
            self.shared.latest.compare_exchange(known, 0, Ordering::AcqRel, Ordering::Relaxed);
    }
}

/// Waits until `at`; for ever if it is `None`.
pub(super) async fn alarm(runtime: &Runtime, at: Option<Timestamp>) {
    match at {
        Some(at) => runtime.sleep_until(at).await,
        None => std::future::pending().await,
    }
}
