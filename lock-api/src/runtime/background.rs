//! The thread on which a background runtime has its tasks, timers and sockets.

use std::{
    cell::Cell,
    sync::{Arc, OnceLock},
    task::Waker,
    thread::{self, ThreadId},
};

use futures::future::BoxFuture;
use tokio::{
    runtime::{Builder, Handle},
    sync::mpsc,
    task::yield_now,
};

use super::{
    Spawn,
    call::{Job, Jobs, call},
};

/// How many jobs the thread does before it turns to its sockets, timers and other tasks.
const BATCH: usize = 128;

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
    jobs: Arc<Jobs>,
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
    pub(super) fn run<F>(&self, task: F) -> impl Future<Output = F::Output>
    where
        F: Future<Output: Send> + Unpin + Send + 'static,
    {
        let Thread { jobs, executor, .. } = self.thread();
        call(task, jobs, executor)
    }
}

impl Spawn for Background {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        let _it_lives_as_long_as_self = self.thread().jobs.send(Job::Spawn(task));
    }
}

impl Thread {
    fn start() -> std::io::Result<Self> {
        let runtime =
            Builder::new_current_thread().enable_all().thread_name("leasehold-blocking").build()?;
        let (executor, (jobs, sent)) = (runtime.handle().clone(), mpsc::unbounded_channel());
        let dispatcher = executor.spawn(dispatch(sent));
        let thread = thread::Builder::new().name("leasehold".to_owned()).spawn(move || {
            BACKGROUND.set(Some(thread::current().id()));
            drop(runtime.block_on(dispatcher));
            runtime.shutdown_background();
        })?;
        Ok(Self { id: thread.thread().id(), executor, jobs: Arc::new(jobs) })
    }
}

/// Does the jobs of the thread, until nobody can send any more.
async fn dispatch(mut sent: mpsc::UnboundedReceiver<Job>) {
    let (mut batch, mut answered, mut has_spawned) = (Vec::new(), Vec::new(), false);
    while sent.recv_many(&mut batch, BATCH).await > 0 {
        let is_full = batch.len() == BATCH;
        for job in batch.drain(..) {
            match job {
                Job::Spawn(task) => {
                    tokio::spawn(task);
                    has_spawned = true;
                }
                Job::Poll(call) => {
                    // A task starts before a later call: it may free the key that the call asks
                    // for.
                    if std::mem::take(&mut has_spawned) {
                        yield_now().await;
                    }
                    answered.extend(call.poll());
                }
            }
        }
        // All at once: otherwise the callers' threads would go back to sleep after each answer.
        answered.drain(..).for_each(Waker::wake);
        if is_full {
            yield_now().await;
        }
    }
}
