//! Runs tasks on a virtual clock and one thread, without an async runtime, and always in the same
//! way.

mod executor;

use std::any::Any;

use futures::future::BoxFuture;
use leasehold::VirtualClock;

use crate::panics::panic_message;

pub(crate) use executor::{Executor, Incoming, Polled, TaskId};

/// Tasks that never end: none is ready and no timer is set, or they loop without letting time pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{tasks} tasks never end")]
pub struct Stuck {
    /// How many tasks have not ended.
    pub tasks: usize,
}

/// After this many polls, the tasks count as an endless loop.
const POLLS: usize = 1_000_000;

/// Runs the tasks until they end. Whenever none is ready, the clock jumps to its next deadline.
///
/// `order` decides which of the ready tasks runs first: 0 for first come first served, else a seed.
///
/// # Errors
/// [`Stuck`] if some tasks do not end.
pub(crate) fn run_until_done(
    clock: &VirtualClock,
    order: u64,
    tasks: Vec<BoxFuture<'_, ()>>,
) -> Result<(), Stuck> {
    let mut choice = Choice(order);
    let mut executor = Executor::default();
    for task in tasks {
        executor.spawn(0, task);
    }
    for _ in 0..POLLS {
        if executor.is_empty() {
            return Ok(());
        }
        match executor.poll_one(|ready| choice.below(ready)) {
            Polled::Ran | Polled::Ended(_) => {}
            Polled::Panicked(..) => std::panic::resume_unwind(executor.take_panic()),
            Polled::Nobody => {
                let stuck = Stuck { tasks: executor.len() };
                clock.jump_to(clock.next_deadline().ok_or(stuck)?);
            }
        }
    }
    Err(Stuck { tasks: executor.len() })
}

/// The message of a panic, for a finding.
pub(crate) fn panic_words(panic: &(dyn Any + Send)) -> String {
    panic_message(panic).unwrap_or_else(|| "without words".to_owned())
}

/// Chooses one of several by a seed.
struct Choice(u64);

impl Choice {
    fn below(&mut self, count: usize) -> usize {
        if self.0 == 0 {
            return 0;
        }
        // xorshift64, Marsaglia 2003.
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 33).unwrap_or(0) % count
    }
}
