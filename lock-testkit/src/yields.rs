//! Tells a call that only yields from one that waits.
//!
//! The memory backend yields once in each call, as a stand-in for a network. Such a call has
//! already taken effect, and is in no queue.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::task::AtomicWaker;

/// The most polls in a row. A call that yields more often is waiting for another task.
const MAX_POLLS: usize = 64;

/// The result of one poll.
pub(crate) enum Polled<T> {
    Ready(T),
    /// The call has woken itself. Its task is not woken, so poll it again or wake the task.
    Yielded,
    Waiting,
}

/// Stands between a call and the waker of its task.
#[derive(Default)]
pub(crate) struct YieldDetector {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl YieldDetector {
    pub(crate) fn poll<F: Future>(
        self: &Arc<Self>,
        call: Pin<&mut F>,
        context: &Context<'_>,
    ) -> Polled<F::Output> {
        // While no task is registered, a wake-up only sets the flag.
        self.task.take();
        self.is_woken.store(false, Ordering::SeqCst);
        let waker = Waker::from(Arc::clone(self));
        if let Poll::Ready(output) = call.poll(&mut Context::from_waker(&waker)) {
            return Polled::Ready(output);
        }

        self.task.register(context.waker());
        if self.is_woken.load(Ordering::SeqCst) { Polled::Yielded } else { Polled::Waiting }
    }
}

impl Wake for YieldDetector {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

/// Awaits `call`, and polls it again at once whenever it yields.
pub(crate) async fn eagerly<T>(call: impl Future<Output = T>) -> T {
    let mut call = pin!(call);
    let detector = Arc::<YieldDetector>::default();

    poll_fn(|context| {
        for _ in 0..MAX_POLLS {
            match detector.poll(call.as_mut(), context) {
                Polled::Ready(output) => return Poll::Ready(output),
                Polled::Waiting => return Poll::Pending,
                Polled::Yielded => {}
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}
