//! An open socket, and the task that reads and writes it.
//!
//! The task has three parts, and polls each only when that part was woken:
//!
//! - *driving* does the I/O of the `redis` crate.
//! - *hosting* runs the send queue's sender, so that commands and responses need no task switch.
//! - *watching* stops the I/O once the failure detector has found the connection dead.

use std::{
    future::{pending, poll_fn},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::{
    future::{BoxFuture, abortable},
    task::AtomicWaker,
};
use leasehold::Runtime;
use tokio::sync::mpsc;

use super::commands::{Closed, Commands};

/// How often a task is polled in a row before it yields to the others.
const POLLS_IN_A_ROW: usize = 8;

/// A shared socket. Dropping the last clone closes it, even if responses are outstanding.
#[derive(Clone)]
pub(crate) struct Socket {
    pub(crate) commands: Commands,
    pub(super) closed: Closed,
    guests: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
}

impl Socket {
    /// Spawns the socket's task. `driver` does the I/O for `commands` until `found_dead` completes.
    /// All commands then fail immediately, as if the server had closed the socket.
    pub(super) fn new(
        commands: Commands,
        closed: Closed,
        driver: BoxFuture<'static, ()>,
        found_dead: BoxFuture<'static, ()>,
        runtime: &Runtime,
    ) -> Self {
        let (guests, mut arriving) = mpsc::unbounded_channel::<BoxFuture<'static, ()>>();
        let hosting = async move {
            while let Some(guest) = arriving.recv().await {
                guest.await;
            }
        };

        let (driver, stop) = abortable(driver);
        // A hosted future keeps running after the socket has closed.
        let driving = async {
            let _ended_or_stopped = driver.await;
            pending::<()>().await;
        };
        let watching = async move {
            found_dead.await;
            stop.abort();
            pending::<()>().await;
        };

        runtime.spawn(Box::pin(async {
            // The socket is polled first, so that a buffered response does not time out after a
            // pause of this thread.
            poll_when_woken([pin!(driving), pin!(hosting), pin!(watching)]).await;
        }));
        Self { commands, closed, guests }
    }

    /// Runs `guest` in the socket's task, after any earlier guest has finished. Its commands and
    /// responses then bypass the scheduler, which might wake another thread. The guest is dropped
    /// if the task's executor has shut down.
    pub(crate) fn host(&self, guest: BoxFuture<'static, ()>) {
        drop(self.guests.send(guest));
    }
}

/// Polls each part when it is woken, until one completes. A part that another one wakes is polled
/// immediately.
async fn poll_when_woken<const N: usize>(
    mut parts: [Pin<&mut (dyn Future<Output = ()> + Send)>; N],
) {
    let wakes = Arc::new(Wakes { state: AtomicU8::new(PARTS.iter().sum()), ..Wakes::default() });
    let wakers = PARTS.map(|bit| Waker::from(Arc::new(Part { bit, wakes: Arc::clone(&wakes) })));

    poll_fn(|context| {
        wakes.task.register(context.waker());
        for _ in 0..POLLS_IN_A_ROW {
            let woken = wakes.state.swap(POLLED, Ordering::AcqRel);
            for ((part, waker), bit) in parts.iter_mut().zip(&wakers).zip(PARTS) {
                if woken & bit != 0
                    && part.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
                {
                    return Poll::Ready(());
                }
            }

            if wakes.state.fetch_and(!POLLED, Ordering::AcqRel) == POLLED {
                return Poll::Pending;
            }
        }

        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The bits of [`Wakes::state`]: the task is being polled, and each part that was woken.
const POLLED: u8 = 1;
const PARTS: [u8; 3] = [2, 4, 8];

#[derive(Default)]
struct Wakes {
    /// Each access is a read-modify-write, so a poll sees what was done before each earlier wake.
    state: AtomicU8,
    task: AtomicWaker,
}

/// The waker of one part. It sets that part's bit, and wakes the task unless it is being polled.
struct Part {
    bit: u8,
    wakes: Arc<Wakes>,
}

impl Wake for Part {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.wakes.state.fetch_or(self.bit, Ordering::AcqRel) & POLLED == 0 {
            self.wakes.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Polls a task once, with an idle part and a part that wakes itself `wakes` times. Returns
    /// whether the task completed, whether it was woken, and how often the idle part was polled.
    fn first_poll(mut wakes: usize) -> (bool, bool, usize) {
        let mut polls = 0;
        let idle = poll_fn(|_| {
            polls += 1;
            Poll::Pending
        });
        let waking = poll_fn(|context| {
            let Some(left) = wakes.checked_sub(1) else { return Poll::Ready(()) };
            wakes = left;
            context.waker().wake_by_ref();
            Poll::Pending
        });

        let task = Arc::new(Wakes::default());
        let waker = Waker::from(Arc::new(Part { bit: PARTS[0], wakes: Arc::clone(&task) }));
        let polled = pin!(poll_when_woken([pin!(idle), pin!(waking)]))
            .poll(&mut Context::from_waker(&waker));
        (polled.is_ready(), task.state.load(Ordering::Relaxed) != 0, polls)
    }

    #[test]
    fn wake_during_poll_bypasses_the_scheduler_up_to_a_limit() {
        assert_eq!(first_poll(POLLS_IN_A_ROW - 1), (true, false, 1));
        assert_eq!(first_poll(POLLS_IN_A_ROW), (false, true, 1));
    }
}
