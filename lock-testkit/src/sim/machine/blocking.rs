//! `spawn_blocking` within a simulation. Its thread waits until the driver lets it run, and then
//! the driver waits for it. So the work takes no simulated time, and a run can be repeated.

use std::{
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::runtime::Builder;

use super::panics;

/// How long blocking work may take in real time.
const LONGEST: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Gate {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Whether the thread was started, and has not ended.
    busy: bool,
    open: bool,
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
            spawned.state().busy = true;
            "simulated-blocking".to_owned()
        });
        builder.on_thread_start(move || {
            drop(started.changed.wait_while(started.state(), |state| !state.open));
            panics::watch();
        });
        builder.on_thread_stop(move || {
            let mut state = stopped.state();
            (state.busy, state.panics) = (false, panics::take());
            stopped.changed.notify_all();
        });
        gate
    }

    /// Whether the thread waits to be let run. One that did not end in time is left alone.
    pub(super) fn has_work(&self) -> bool {
        let state = self.state();
        state.busy && !state.open
    }

    /// Lets the thread do its work. Returns whether it has ended.
    pub(super) fn run(&self) -> bool {
        self.open_for_good();
        let waited = self.changed.wait_timeout_while(self.state(), LONGEST, |state| state.busy);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.open = state.busy;
        !state.busy
    }

    pub(super) fn open_for_good(&self) {
        self.state().open = true;
        self.changed.notify_all();
    }

    pub(super) fn take_panics(&self) -> Vec<String> {
        std::mem::take(&mut self.state().panics)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
