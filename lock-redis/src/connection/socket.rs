//! An open socket, and the task that reads and writes it.

use std::{
    future::{pending, poll_fn},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::{
    future::{BoxFuture, select},
    task::AtomicWaker,
};
use leasehold::Runtime;
use tokio::sync::mpsc;

use super::commands::Commands;

/// How often a task is polled in a row before the others have their turn.
const POLLS_IN_A_ROW: usize = 8;

/// Clones share the socket. It is closed with the last one, also while answers are outstanding.
#[derive(Clone)]
pub(crate) struct Socket {
    pub(crate) commands: Commands,
    guests: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
}

impl Socket {
    /// Starts the task. `driver` does the reading and writing for `commands`.
    pub(super) fn new(
        commands: Commands,
        driver: BoxFuture<'static, ()>,
        runtime: &Runtime,
    ) -> Self {
        let (guests, mut arriving) = mpsc::unbounded_channel::<BoxFuture<'static, ()>>();
        let hosting = async move {
            while let Some(guest) = arriving.recv().await {
                guest.await;
            }
        };
        // A guest outlives a socket that the server has closed.
        let driving = async {
            driver.await;
            pending::<()>().await;
        };
        runtime.spawn(Box::pin(async {
            // The socket first: after a pause of this thread, an answer that lies there has not
            // timed out.
            until_idle(select(pin!(driving), pin!(hosting))).await;
        }));
        Self { commands, guests }
    }

    /// Runs `guest` in the socket's task, once any earlier one has ended. Its commands and their
    /// answers then pass no scheduler, which might wake another thread for them. It is dropped if
    /// the task has ended with its executor.
    pub(crate) fn host(&self, guest: BoxFuture<'static, ()>) {
        drop(self.guests.send(guest));
    }
}

/// Polls `future` again at once if it is woken during its poll, as when its parts wake each other.
async fn until_idle<F: Future + Unpin>(mut future: F) -> F::Output {
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    poll_fn(|context| {
        wakes.task.register(context.waker());
        for _ in 0..POLLS_IN_A_ROW {
            wakes.state.swap(POLLED, Ordering::AcqRel);
            let polled = pin!(&mut future).poll(&mut Context::from_waker(&waker));
            if wakes.state.swap(0, Ordering::AcqRel) & WOKEN == 0 || polled.is_ready() {
                return polled;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

const POLLED: u8 = 1;
const WOKEN: u8 = 2;

/// Wakes the task, unless that is being polled.
#[derive(Default)]
struct Wakes {
    /// Each access is a read-modify-write, so a poll sees what was done before each earlier wake.
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) & POLLED == 0 {
            self.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a future that wakes itself so often ends in one poll, and whether its task is woken.
    fn first_poll(mut wakes: usize) -> (bool, bool) {
        let waking = poll_fn(|context| {
            let Some(left) = wakes.checked_sub(1) else { return Poll::Ready(()) };
            wakes = left;
            context.waker().wake_by_ref();
            Poll::Pending
        });
        let task = Arc::new(Wakes::default());
        let waker = Waker::from(Arc::clone(&task));
        let polled = pin!(until_idle(waking)).poll(&mut Context::from_waker(&waker));
        (polled.is_ready(), task.state.load(Ordering::Relaxed) == WOKEN)
    }

    #[test]
    fn a_wake_during_a_poll_passes_no_scheduler_until_others_must_have_their_turn() {
        assert_eq!(first_poll(POLLS_IN_A_ROW - 1), (true, false));
        assert_eq!(first_poll(POLLS_IN_A_ROW), (false, true));
    }
}
