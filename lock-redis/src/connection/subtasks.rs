//! Runs a few futures within one task, and polls each only when it was woken.
//!
//! The socket's task uses this instead of `select`, which polls all its futures on each wake-up.
//! Each *subtask* has its own waker, which sets a bit in [`WakeState`]. If one subtask wakes
//! another, that one is polled at once, without a round through the scheduler.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::task::AtomicWaker;

/// How many passes over its subtasks the task makes before it yields to other tasks.
const MAX_PASSES: usize = 8;

/// The bit that is set while the task is polling its subtasks.
const POLLING_BIT: u8 = 0b0001;
/// For each subtask, the bit that is set when it was woken. There are at most three subtasks.
const WOKEN_BITS: [u8; 3] = [0b0010, 0b0100, 0b1000];
const ALL_WOKEN: u8 = 0b1110;

type Subtask<'a> = Pin<&'a mut (dyn Future<Output = ()> + Send)>;

/// Polls each subtask when it is woken, in the given order, until one completes.
pub(super) async fn run_until_one_completes<const N: usize>(mut subtasks: [Subtask<'_>; N]) {
    let state = Arc::new(WakeState { bits: AtomicU8::new(ALL_WOKEN), task: AtomicWaker::new() });
    let wakers = WOKEN_BITS.map(|bit| SubtaskWaker::for_bit(bit, &state));
    poll_fn(|context| poll_woken(&mut subtasks, &wakers, &state, context)).await;
}

fn poll_woken(
    subtasks: &mut [Subtask<'_>],
    wakers: &[Waker],
    state: &WakeState,
    context: &Context<'_>,
) -> Poll<()> {
    state.task.register(context.waker());
    for _ in 0..MAX_PASSES {
        let woken = state.bits.swap(POLLING_BIT, Ordering::AcqRel);
        for (index, subtask) in subtasks.iter_mut().enumerate() {
            let was_woken = woken & WOKEN_BITS[index] != 0;
            let mut subtask_context = Context::from_waker(&wakers[index]);
            if was_woken && subtask.as_mut().poll(&mut subtask_context).is_ready() {
                return Poll::Ready(());
            }
        }

        let after_pass = state.bits.fetch_and(!POLLING_BIT, Ordering::AcqRel);
        if after_pass & ALL_WOKEN == 0 {
            return Poll::Pending;
        }
    }

    // Some subtask is still woken, so yield.
    context.waker().wake_by_ref();
    Poll::Pending
}

/// The state that the task shares with the wakers of its subtasks.
struct WakeState {
    /// [`POLLING_BIT`] and [`WOKEN_BITS`]. Each access is a read-modify-write, so a poll sees what
    /// was done before each earlier wake.
    bits: AtomicU8,
    task: AtomicWaker,
}

/// Sets the bit of one subtask, and wakes the task unless that is polling and will see the bit.
struct SubtaskWaker {
    bit: u8,
    state: Arc<WakeState>,
}

impl SubtaskWaker {
    fn for_bit(bit: u8, state: &Arc<WakeState>) -> Waker {
        Waker::from(Arc::new(Self { bit, state: Arc::clone(state) }))
    }
}

impl Wake for SubtaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let before = self.state.bits.fetch_or(self.bit, Ordering::AcqRel);
        if before & POLLING_BIT == 0 {
            self.state.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::atomic::AtomicBool};

    use super::*;

    /// Stands for the scheduler, and records whether the task was woken.
    #[derive(Default)]
    struct Scheduler(AtomicBool);

    impl Wake for Scheduler {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[derive(Debug, PartialEq)]
    struct FirstPoll {
        completed: bool,
        rescheduled: bool,
        idle_polls: usize,
    }

    /// Polls a task once. One subtask is idle, and the other wakes itself `wakes` times before it
    /// completes.
    fn first_poll(mut wakes: usize) -> FirstPoll {
        let mut idle_polls = 0;
        let idle = poll_fn(|_| {
            idle_polls += 1;
            Poll::Pending
        });
        let waking = poll_fn(|context| {
            if wakes == 0 {
                return Poll::Ready(());
            }
            wakes -= 1;
            context.waker().wake_by_ref();
            Poll::Pending
        });

        let scheduler = Arc::new(Scheduler::default());
        let waker = Waker::from(Arc::clone(&scheduler));
        let completed = pin!(run_until_one_completes([pin!(idle), pin!(waking)]))
            .poll(&mut Context::from_waker(&waker))
            .is_ready();
        FirstPoll { completed, rescheduled: scheduler.0.load(Ordering::Relaxed), idle_polls }
    }

    #[test]
    fn wake_during_poll_bypasses_the_scheduler_up_to_a_limit() {
        let below_limit = first_poll(MAX_PASSES - 1);
        assert_eq!(below_limit, FirstPoll { completed: true, rescheduled: false, idle_polls: 1 });

        let at_limit = first_poll(MAX_PASSES);
        assert_eq!(at_limit, FirstPoll { completed: false, rescheduled: true, idle_polls: 1 });
    }
}
