//! The thread on which a background runtime has its tasks, timers and sockets.

use std::{
    cell::Cell,
    future::{pending, poll_fn},
    panic::{AssertUnwindSafe, resume_unwind},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    task::{Poll, ready},
    thread::{self, ThreadId},
};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::{
    runtime::{Builder, Handle},
    sync::{mpsc, oneshot},
};

use super::Spawn;

thread_local! {
    /// The id of this thread, if it is a background thread.
    static BACKGROUND: Cell<Option<ThreadId>> = const { Cell::new(None) };
}

/// Whether the caller runs on the thread of any background runtime.
pub(super) fn is_on_any() -> bool {
    BACKGROUND.get().is_some()
}

/// A background thread. It starts when it is first needed, and ends when this is dropped.
#[derive(Debug, Default)]
pub(super) struct Background(OnceLock<Thread>);

#[derive(Debug)]
struct Thread {
    id: ThreadId,
    executor: Handle,
    /// Tasks from other threads, which start in this order. Spawning them from there would take a
    /// system call for each, even while the thread is awake.
    tasks: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
}

impl Background {
    fn thread(&self) -> &Thread {
        self.0.get_or_init(|| {
            Thread::start().unwrap_or_else(|error| {
                panic!("Leasehold can't start its background thread: {error}")
            })
        })
    }

    /// Whether the caller runs on this thread.
    pub(super) fn is_here(&self) -> bool {
        BACKGROUND.get() == Some(self.thread().id)
    }

    pub(super) fn executor(&self) -> &Handle {
        &self.thread().executor
    }

    /// Runs `task` on the thread, as [`Runtime::run`](super::Runtime::run) says.
    pub(super) async fn run<T: Send + 'static>(&self, task: BoxFuture<'static, T>) -> T {
        let call = Call { task: Arc::new(Mutex::new(Some(task))), executor: self.executor() };
        let (task, (sender, output)) = (Arc::clone(&call.task), oneshot::channel());
        self.spawn(Box::pin(drive(task, sender)));
        match output.await {
            Ok(Ok(output)) => output,
            Ok(Err(panic)) => resume_unwind(panic),
            // The thread lives as long as `self`.
            Err(_) => pending().await,
        }
    }
}

impl Spawn for Background {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        let _it_lives_as_long_as_self = self.thread().tasks.send(task);
    }
}

impl Thread {
    fn start() -> std::io::Result<Self> {
        let runtime =
            Builder::new_current_thread().enable_all().thread_name("leasehold-blocking").build()?;
        let (executor, (tasks, mut sent)) = (runtime.handle().clone(), mpsc::unbounded_channel());
        let dispatcher = executor.spawn(async move {
            while let Some(task) = sent.recv().await {
                tokio::spawn(task);
            }
        });
        let thread = thread::Builder::new().name("leasehold".to_owned()).spawn(move || {
            BACKGROUND.set(Some(thread::current().id()));
            drop(runtime.block_on(dispatcher));
            runtime.shutdown_background();
        })?;
        Ok(Self { id: thread.thread().id(), executor, tasks })
    }
}

/// A task that the thread polls and its caller can drop. `None` once it is over.
type Shared<T> = Arc<Mutex<Option<BoxFuture<'static, T>>>>;

/// The caller's side of a task on the thread.
struct Call<'a, T> {
    task: Shared<T>,
    executor: &'a Handle,
}

impl<T> Drop for Call<'_, T> {
    /// The task is dropped here and not later on the thread, so that it has cleaned up before
    /// whatever its caller does next.
    fn drop(&mut self) {
        let unfinished = locked(&self.task).take();
        if let Some(task) = unfinished {
            let _entered = self.executor.enter();
            drop(task);
        }
    }
}

/// Polls `task` until it has ended or its caller is gone.
async fn drive<T>(task: Shared<T>, mut caller: oneshot::Sender<thread::Result<T>>) {
    let output = poll_fn(|context| {
        let mut task = locked(&task);
        let Some(running) = task.as_mut() else { return Poll::Ready(None) };
        if let Poll::Ready(output) = AssertUnwindSafe(running).catch_unwind().poll_unpin(context) {
            *task = None;
            return Poll::Ready(Some(output));
        }
        ready!(caller.poll_closed(context));
        Poll::Ready(None)
    });
    if let Some(output) = output.await {
        let _dropped_if_the_caller_is_gone = caller.send(output);
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
