//! Runs a backend's call through its yields.
//!
//! The memory backend yields once in each call, as a stand-in for a network. The simulator has a
//! network of its own, and its server executes a request in one step.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::task::AtomicWaker;

/// The most polls in a row. A call that yields more often is waiting for another task.
const MAX_POLLS: usize = 64;

/// Awaits `call`, and polls it again at once if it wakes itself.
pub(super) async fn eagerly<T>(call: impl Future<Output = T>) -> T {
    let mut call = pin!(call);
    let signal = Arc::new(Signal::default());
    let waker = Waker::from(Arc::clone(&signal));

    poll_fn(|context| {
        // While no task is registered, a wake-up only sets the flag.
        signal.task.take();
        for _ in 0..MAX_POLLS {
            signal.is_woken.store(false, Ordering::SeqCst);
            if let Poll::Ready(output) = call.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Poll::Ready(output);
            }
            if !signal.is_woken.load(Ordering::SeqCst) {
                break;
            }
        }

        signal.task.register(context.waker());
        if signal.is_woken.load(Ordering::SeqCst) {
            signal.task.wake();
        }
        Poll::Pending
    })
    .await
}

#[derive(Default)]
struct Signal {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}
