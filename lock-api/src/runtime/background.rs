//! The one thread of a process on which background runtimes have their tasks, timers and sockets.

use std::{
    cell::Cell,
    future::{pending, poll_fn},
    mem,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    task::{Poll, ready},
    thread,
};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::{
    runtime::{Builder, Handle},
    sync::{mpsc, oneshot},
};

use super::Spawn;

/// The thread, and the process that has started it: a forked process must start its own.
static STARTED: Mutex<Option<(u32, Thread)>> = Mutex::new(None);

thread_local! {
    static IS_THE_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Whether the caller runs on the background thread.
pub(super) fn is_here() -> bool {
    IS_THE_THREAD.get()
}

/// The way to the background thread, which is started when it is first needed.
#[derive(Debug, Default)]
pub(super) struct Background(OnceLock<Thread>);

#[derive(Clone, Debug)]
struct Thread {
    executor: Handle,
    /// Tasks from other threads, which start in this order. Spawning them from there would take a
    /// system call for each, even while the thread is awake.
    tasks: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
}

impl Background {
    fn thread(&self) -> &Thread {
        self.0.get_or_init(Thread::of_this_process)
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
            // The thread never ends.
            Err(_) => pending().await,
        }
    }
}

impl Spawn for Background {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        let _the_thread_never_ends = self.thread().tasks.send(task);
    }
}

impl Thread {
    fn of_this_process() -> Self {
        let (mut started, process) = (locked(&STARTED), std::process::id());
        if let Some((_, thread)) = started.as_ref().filter(|(by, _)| *by == process) {
            return thread.clone();
        }
        let thread = Self::start()
            .unwrap_or_else(|error| panic!("Leasehold can't start its background thread: {error}"));
        // What a parent process has left here must not be touched.
        mem::forget(started.replace((process, thread.clone())));
        thread
    }

    fn start() -> std::io::Result<Self> {
        let runtime =
            Builder::new_current_thread().enable_all().thread_name("leasehold-blocking").build()?;
        let (executor, (tasks, mut sent)) = (runtime.handle().clone(), mpsc::unbounded_channel());
        executor.spawn(async move {
            while let Some(task) = sent.recv().await {
                tokio::spawn(task);
            }
        });
        thread::Builder::new().name("leasehold".to_owned()).spawn(move || {
            IS_THE_THREAD.set(true);
            runtime.block_on(pending::<()>());
        })?;
        Ok(Self { executor, tasks })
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
