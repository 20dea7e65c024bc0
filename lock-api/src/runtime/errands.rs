//! Lets a thread wait at its end for what it has left to the background thread. The process ends
//! with `main`, and would cut off the releases of the guards that `main` has just dropped, and the
//! last events.

use std::{
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use crate::{observe, this_thread::is_on_background_thread};

/// How long a thread waits for its errands at most.
const TIMEOUT: Duration = Duration::from_secs(1);

thread_local! {
    static OF_THIS_THREAD: AwaitedOnDrop = AwaitedOnDrop(Arc::default());
}

/// Work that a thread has left to the background thread. It is open until this is dropped.
#[derive(Debug)]
pub(crate) struct Errand {
    errands: Arc<Errands>,
    generation: u64,
}

#[derive(Debug, Default)]
struct Errands {
    state: Mutex<State>,
    none_open: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// How many errands of this generation are open.
    open: usize,
    /// Each wait ends a generation, so that no errand is awaited twice.
    generation: u64,
    /// Whether the thread waits. To notify it is a system call even if it does not.
    is_awaited: bool,
}

struct AwaitedOnDrop(Arc<Errands>);

impl Errand {
    /// An errand of the calling thread; `None` if that is ending.
    pub(super) fn begin() -> Option<Self> {
        let errands = OF_THIS_THREAD.try_with(|own| Arc::clone(&own.0)).ok()?;
        let mut state = errands.state();
        state.open += 1;
        let generation = state.generation;
        drop(state);
        Some(Self { errands, generation })
    }
}

/// Makes the calling thread [`wait`] when it ends.
pub(super) fn wait_at_the_end() {
    let _is_ending = OF_THIS_THREAD.try_with(|_| {});
}

/// Blocks until the calling thread has no open errand and the events so far are delivered, for a
/// moment at most.
pub(super) fn wait() {
    let _has_waited_at_its_end = OF_THIS_THREAD.try_with(|own| own.0.wait());
}

impl Errands {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait(&self) {
        let mut state = self.state();
        state.is_awaited = true;
        let waited = self.none_open.wait_timeout_while(state, TIMEOUT, |state| state.open > 0);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        *state = State { generation: state.generation + 1, ..State::default() };
        drop(state);
        observe::flush(TIMEOUT);
    }
}

impl Drop for Errand {
    fn drop(&mut self) {
        let mut state = self.errands.state();
        if state.generation != self.generation {
            return;
        }
        state.open -= 1;
        if state.open == 0 && state.is_awaited {
            self.errands.none_open.notify_one();
        }
    }
}

impl Drop for AwaitedOnDrop {
    fn drop(&mut self) {
        if !is_on_background_thread() {
            self.0.wait();
        }
    }
}
