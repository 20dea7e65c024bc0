//! Deterministic `spawn_blocking`.
//!
//! The blocking thread waits at a gate until the driver opens it, and the driver then waits for the
//! thread. The two never run concurrently, so the work takes no simulated time and can be replayed.

use std::{
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::runtime::Builder;

use super::panics;

/// How long blocking work may take in real time.
const REAL_TIME_LIMIT: Duration = Duration::from_secs(10);

/// Hands control back and forth between the driver and a runtime's blocking thread.
#[derive(Default)]
pub(super) struct Gate {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Whether the thread was started, and has not ended.
    is_busy: bool,
    is_open: bool,
    panics: Vec<String>,
}

impl Gate {
    /// Gives the runtime one thread for blocking work, which ends as soon as it has none.
    pub(super) fn install(builder: &mut Builder) -> Arc<Self> {
        let gate = Arc::<Self>::default();
        let [spawned, started, stopped] = [(); 3].map(|()| Arc::clone(&gate));
        builder.max_blocking_threads(1).thread_keep_alive(Duration::ZERO);

        // The only hook that runs within the call of `spawn_blocking`.
        builder.thread_name_fn(move || {
            spawned.state().is_busy = true;
            "simulated-blocking".to_owned()
        });
        builder.on_thread_start(move || {
            drop(started.changed.wait_while(started.state(), |state| !state.is_open));
            panics::watch();
        });
        builder.on_thread_stop(move || {
            let mut state = stopped.state();
            state.is_busy = false;
            state.panics = panics::take();
            stopped.changed.notify_all();
        });

        gate
    }

    /// Whether the thread is waiting at the gate. One that exceeded the time limit does not count.
    pub(super) fn has_work(&self) -> bool {
        let state = self.state();
        state.is_busy && !state.is_open
    }

    /// Opens the gate and waits for the thread. Returns whether it finished within the time limit.
    pub(super) fn run(&self) -> bool {
        self.open();
        let waited =
            self.changed.wait_timeout_while(self.state(), REAL_TIME_LIMIT, |state| state.is_busy);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);

        // Close the gate for the next thread, unless this one is still running.
        state.is_open = state.is_busy;
        !state.is_busy
    }

    pub(super) fn open(&self) {
        self.state().is_open = true;
        self.changed.notify_all();
    }

    pub(super) fn take_panics(&self) -> Vec<String> {
        std::mem::take(&mut self.state().panics)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
