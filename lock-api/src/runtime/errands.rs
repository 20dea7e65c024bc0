//! Makes an exiting thread wait for the work that it handed to the background thread.
//!
//! Otherwise, returning from `main` would end the process before the guards that it just dropped
//! were released, and before the last events were delivered.

use std::{
    cell::Cell,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use crate::{observe, this_thread::is_on_background_thread};

/// How long a thread waits for its errands at most.
const TIMEOUT: Duration = Duration::from_secs(1);

thread_local! {
    static OF_THIS_THREAD: AwaitedOnDrop = AwaitedOnDrop(Arc::default());
    /// How much longer the thread may wait after `OF_THIS_THREAD` was destroyed.
    static TIME_LEFT: Cell<Duration> = const { Cell::new(TIMEOUT) };
    /// On a background thread, the errand whose last step is running.
    static ENDING: Cell<Option<Errand>> = const { Cell::new(None) };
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
    fn open(errands: Arc<Errands>) -> Self {
        let mut state = errands.state();
        state.open += 1;
        let generation = state.generation;
        drop(state);
        Self { errands, generation }
    }

    /// Drops `value`, and then ends the errand. The value may have the last reference to a backend,
    /// whose sign-off then [inherits](Self::inherit) the errand.
    pub(crate) fn end_after_drop<T>(errand: Option<Self>, value: T) {
        let outer = ENDING.try_with(|ending| ending.replace(errand)).ok().flatten();
        drop(value);
        let _ended = ENDING.try_with(|ending| ending.replace(outer));
    }

    /// A further errand of the thread that waits for the running [drop](Self::end_after_drop).
    pub(super) fn inherit() -> Option<Self> {
        let parent = ENDING.try_with(Cell::take).ok()??;
        let child = Self::open(Arc::clone(&parent.errands));
        ENDING.set(Some(parent));
        Some(child)
    }
}

/// Gives `hand_over` an errand of the calling thread. If the wait at the thread's end is over
/// already, as for a guard in a thread-local, the thread waits here.
pub(super) fn begin(hand_over: impl FnOnce(Errand)) {
    if let Ok(errands) = OF_THIS_THREAD.try_with(|own| Arc::clone(&own.0)) {
        return hand_over(Errand::open(errands));
    }

    let errands = Arc::<Errands>::default();
    hand_over(Errand::open(Arc::clone(&errands)));

    #[expect(clippy::disallowed_methods, reason = "a thread waits in real time")]
    let began = Instant::now();
    errands.wait(TIME_LEFT.get());
    TIME_LEFT.set(TIME_LEFT.get().saturating_sub(began.elapsed()));
}

/// Makes the calling thread [`wait`] when it ends.
pub(super) fn wait_at_the_end() {
    let _is_ending = OF_THIS_THREAD.try_with(|_| {});
}

/// Blocks until the calling thread has no open errand and the events so far are delivered, for a
/// moment at most.
pub(super) fn wait() {
    let _has_waited_at_its_end = OF_THIS_THREAD.try_with(|own| own.0.wait(TIMEOUT));
}

impl Errands {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait(&self, timeout: Duration) {
        let mut state = self.state();
        state.is_awaited = true;
        let waited = self.none_open.wait_timeout_while(state, timeout, |state| state.open > 0);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        *state = State { generation: state.generation + 1, ..State::default() };
        drop(state);

        observe::flush(timeout);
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
            self.0.wait(TIMEOUT);
        }
    }
}
