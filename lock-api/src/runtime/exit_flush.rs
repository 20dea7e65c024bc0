//! Makes an exiting thread wait for the work that it handed to the background thread.
//!
//! Otherwise, returning from `main` would end the process before the guards that it just dropped
//! were released, before its backends had signed off, and before the last events were delivered.

use std::{
    cell::Cell,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use super::exit_hooks::UserThread;
use crate::{observe, per_process::PerProcess};

/// The maximum time that a thread waits for its exit guards.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

thread_local! {
    static THREAD_FLUSH: FlushOnDrop = FlushOnDrop(PerProcess::default(), UserThread::current());
    /// How much longer the thread may wait after `THREAD_FLUSH` was destroyed.
    static TIME_LEFT: Cell<Duration> = const { Cell::new(FLUSH_TIMEOUT) };
    /// On a background thread, the exit guard whose final drop is in progress.
    static ENDING: Cell<Option<ExitGuard>> = const { Cell::new(None) };
}

/// Delays a thread's exit until dropped. It accompanies work handed to the background thread.
#[derive(Debug)]
pub(crate) struct ExitGuard {
    flush: Arc<ExitFlush>,
    generation: u64,
}

#[derive(Debug, Default)]
struct ExitFlush {
    state: Mutex<State>,
    none_open: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The number of live guards in this generation.
    open: usize,
    /// Each wait starts a new generation, so that no guard is waited for twice.
    generation: u64,
    /// Whether the thread waits. To notify it is a system call even if it does not.
    is_awaited: bool,
}

struct FlushOnDrop(PerProcess<Arc<ExitFlush>>, Option<UserThread>);

impl ExitGuard {
    fn open(flush: Arc<ExitFlush>) -> Self {
        let mut state = flush.state();
        state.open += 1;
        let generation = state.generation;
        drop(state);
        Self { flush, generation }
    }

    /// Drops `value`, and then the guard. The value may hold the last reference to a backend, whose
    /// sign-off then [inherits](Self::inherit) the guard.
    pub(crate) fn end_after_drop<T>(guard: Option<Self>, value: T) {
        let outer = ENDING.try_with(|ending| ending.replace(guard)).ok().flatten();
        drop(value);
        let _ended = ENDING.try_with(|ending| ending.replace(outer));
    }

    /// Creates another guard for the thread that is waiting for the current
    /// [drop](Self::end_after_drop).
    pub(super) fn inherit() -> Option<Self> {
        let parent = ENDING.try_with(Cell::take).ok()??;
        let child = Self::open(Arc::clone(&parent.flush));
        ENDING.set(Some(parent));
        Some(child)
    }
}

/// Passes `hand_over` an exit guard for the calling thread. If the thread has already done its
/// final flush, as when a lock is dropped from a thread-local, it waits here instead.
pub(super) fn begin(hand_over: impl FnOnce(ExitGuard)) {
    if let Ok(flush) = THREAD_FLUSH.try_with(|own| Arc::clone(&own.0)) {
        return hand_over(ExitGuard::open(flush));
    }

    let flush = Arc::<ExitFlush>::default();
    hand_over(ExitGuard::open(Arc::clone(&flush)));

    #[expect(clippy::disallowed_methods, reason = "a thread waits in real time")]
    let began = Instant::now();
    flush.wait(TIME_LEFT.get());
    TIME_LEFT.set(TIME_LEFT.get().saturating_sub(began.elapsed()));
}

/// Makes the calling thread [`wait`] when it ends.
pub(super) fn wait_on_exit() {
    let _is_ending = THREAD_FLUSH.try_with(|_| {});
}

/// Blocks until the calling thread's exit guards are dropped and queued events are delivered, or
/// until the timeout.
pub(super) fn wait() {
    let _has_waited_at_its_end = THREAD_FLUSH.try_with(|own| own.0.wait(FLUSH_TIMEOUT));
}

impl ExitFlush {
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

impl Drop for ExitGuard {
    fn drop(&mut self) {
        let mut state = self.flush.state();
        if state.generation != self.generation {
            return;
        }

        state.open -= 1;
        if state.open == 0 && state.is_awaited {
            self.flush.none_open.notify_one();
        }
    }
}

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        let Some(thread) = self.1.take() else { return };
        self.0.wait(FLUSH_TIMEOUT);

        // The hooks come after the releases, so that a backend finds its leases ended.
        let hooks = thread.end();
        for hook in &hooks {
            hook.before_exit(Box::new(ExitGuard::open(Arc::clone(&self.0))));
        }
        if !hooks.is_empty() {
            self.0.wait(FLUSH_TIMEOUT);
        }
    }
}
