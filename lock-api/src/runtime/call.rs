//! A task that the background thread polls for a caller on another thread.
//!
//! Every operation of a backend is such a call, so it is lighter than a task of tokio with a
//! channel for its output. Unlike that, it can also be dropped by its caller.

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    thread,
};

use futures::future::BoxFuture;
use tokio::{sync::mpsc, task::unconstrained};

use super::background::Thread;
use crate::{mutex::Mutex, observe::event::Parent, this_thread};

/// What the thread has to do, in this order. Spawning from another thread would take a system call
/// for each task, even while this one is awake.
pub(super) type Commands = mpsc::UnboundedSender<Command>;

pub(super) enum Command {
    Spawn(BoxFuture<'static, ()>),
    Poll(Arc<dyn ErasedCall>),
}

/// The background thread's type-erased view of a call.
pub(super) trait ErasedCall: Send + Sync {
    /// Polls the task. If that ends it, this returns the waker of its caller.
    fn poll(self: Arc<Self>) -> Option<Waker>;
}

/// A call is its task's waker: waking it puts it among the commands of the thread.
struct Call<T> {
    state: Mutex<State<T>>,
    is_queued: AtomicBool,
    /// Weak, since a waker that is left on the thread must not keep the thread running.
    commands: Weak<Commands>,
}

struct State<T> {
    /// `None` once it has ended, or its caller is gone.
    task: Option<BoxFuture<'static, T>>,
    output: Option<thread::Result<T>>,
    caller: Option<Waker>,
    /// The span of the caller, who also drops it.
    parent: Parent,
}

/// Has `task` polled by `thread`, as [`Runtime::run`](super::Runtime::run) says.
pub(super) async fn call<T: Send + 'static>(task: BoxFuture<'static, T>, thread: &Thread) -> T {
    let caller = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let caller = Some(caller);
    let parent = Parent::current();
    let state = Mutex::new(State { task: Some(task), output: None, caller, parent });
    let call = Arc::new(Call {
        state,
        is_queued: false.into(),
        commands: Arc::downgrade(&thread.commands),
    });

    let caller = Caller { call, thread };
    let mut is_sent = false;
    let output = poll_fn(|context| {
        // The first poll only queues the call. It leaves the mutex to the thread, which needs it
        // next.
        if !std::mem::replace(&mut is_sent, true) {
            caller.call.wake_by_ref();
            return Poll::Pending;
        }

        // The thread may have held the mutex at a fork. The caller's timeout then ends the call.
        if thread.is_forked() {
            return Poll::Pending;
        }

        let mut state = caller.call.state.lock();
        if let Some(waker) = &mut state.caller {
            waker.clone_from(context.waker());
        }
        state.output.take().map_or(Poll::Pending, Poll::Ready)
    });

    output.await.unwrap_or_else(|panic| resume_unwind(panic))
}

impl<T: Send + 'static> Wake for Call<T> {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel)
            && let Some(commands) = self.commands.upgrade()
        {
            let _received_while_there_is_a_sender = commands.send(Command::Poll(self));
        }
    }
}

impl<T: Send + 'static> ErasedCall for Call<T> {
    fn poll(self: Arc<Self>) -> Option<Waker> {
        // A swap, so that the poll sees what was done before each wake that found the call queued.
        self.is_queued.swap(false, Ordering::AcqRel);
        let waker = Waker::from(Arc::clone(&self));
        let state = &mut *self.state.lock();

        // The task is taken out, so that a panic of its drop is caught too.
        let mut task = state.task.take()?;
        let poll = AssertUnwindSafe(|| {
            // All calls share the budget of one task of tokio. A call that found it used up could
            // be overtaken by a later one.
            let polled = pin!(unconstrained(&mut task)).poll(&mut Context::from_waker(&waker));
            if polled.is_pending() {
                state.task = Some(task);
            } else {
                drop(task);
            }
            polled
        });

        state.output = Some(match state.parent.in_scope(|| catch_unwind(poll)) {
            Ok(Poll::Pending) => return None,
            Ok(Poll::Ready(output)) => Ok(output),
            Err(panic) => Err(panic),
        });
        state.caller.take()
    }
}

/// The caller's side of a call.
struct Caller<'a, T: Send + 'static> {
    call: Arc<Call<T>>,
    thread: &'a Thread,
}

impl<T: Send + 'static> Drop for Caller<'_, T> {
    /// The task or its output is dropped here and not later on the thread, so that it has cleaned
    /// up before whatever its caller does next.
    fn drop(&mut self) {
        if self.thread.is_forked() {
            // The task may have sockets, which this process shares with its parent.
            return std::mem::forget(Arc::clone(&self.call));
        }

        let mut state = self.call.state.lock();
        let task = state.task.take();
        let output = state.output.take();
        let _caller = state.caller.take();
        let _parent = std::mem::take(&mut state.parent);
        drop(state);
        if task.is_none() && output.is_none() {
            return;
        }

        // Their drop may need tokio's runtime, which a thread that is ending can't enter.
        if this_thread::is_ending() {
            let dropping = Box::pin(async move { drop((task, output)) });
            let _received_while_there_is_a_sender =
                self.thread.commands.send(Command::Spawn(dropping));
        } else {
            let _entered = self.thread.executor.enter();
            drop((task, output));
        }
    }
}
