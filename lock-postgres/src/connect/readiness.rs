//! Gives callers extra time to connect, on first use and after an idle period. That time is the
//! *allowance*, and does not count against their own timeouts.
//!
//! - If there is no connection, callers spend the allowance in [`Readiness::wait`], before their
//!   timeouts start.
//! - If a connection was kept while idle and then fails, their operations are already under way.
//!   [`Readiness::reconnect_end`] then tells them until when their timeouts are suspended.
//!
//! The worker's `Connection` reports its attempts here. An attempt outlasts the allowance if it
//! needs to.

use std::time::Duration;

use leasehold::{__internal::Mutex, Runtime, Timestamp, timeout_at};
use tokio::{sync::watch, task::unconstrained};

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// No caller has asked for a connection yet. The first one starts the allowance.
    Idle { allowance: Duration },
    /// Callers wait for the connection until the deadline.
    Connecting { deadline: Timestamp },
    /// The last attempt has failed, so callers no longer wait here.
    Failed,
    /// An attempt has succeeded. This state lasts until the process is idle, even if the connection
    /// breaks.
    Connected,
}

pub(crate) struct Readiness {
    state: watch::Sender<State>,
    /// Until when timeouts are suspended. The first attempt after an idle period sets this to the
    /// end of its allowance, and moves it up if it ends sooner. `None` before any such attempt.
    reconnect_end: Mutex<Option<Timestamp>>,
}

impl Readiness {
    pub(crate) fn new(allowance: Duration) -> Self {
        Self {
            state: watch::Sender::new(State::Idle { allowance }),
            reconnect_end: Mutex::new(None),
        }
    }

    /// Whether there has been a connection since the process was last idle.
    pub(crate) fn has_connected_since_idle(&self) -> bool {
        *self.state.borrow() == State::Connected
    }

    /// Waits until the attempt to connect or its allowance is over. Only the first caller's
    /// `start_connecting` is called.
    pub(crate) async fn wait(&self, runtime: &Runtime, start_connecting: impl FnOnce() + Send) {
        if self.start_allowance(runtime) {
            start_connecting();
        }

        let mut states = self.state.subscribe();
        let State::Connecting { deadline } = *states.borrow_and_update() else { return };
        // `unconstrained`, because a caller may `block_on` this within a tokio task. Tokio's
        // cooperative budget is then never refilled, and the wait would hang.
        timeout_at(runtime.clock(), deadline, unconstrained(states.changed())).await;
    }

    /// Moves from `Idle` to `Connecting`. Returns `false` in any other state.
    fn start_allowance(&self, runtime: &Runtime) -> bool {
        self.state.send_if_modified(|state| {
            let State::Idle { allowance } = *state else { return false };
            *state = State::Connecting { deadline: runtime.now() + allowance };
            true
        })
    }

    /// Until when operations that are under way wait for a connection outside of their timeouts.
    pub(crate) fn reconnect_end(&self) -> Option<Timestamp> {
        *self.reconnect_end.lock()
    }

    pub(super) fn allow_reconnect_until(&self, deadline: Timestamp) {
        *self.reconnect_end.lock() = Some(deadline);
    }

    /// Records that an attempt to connect has succeeded.
    pub(super) fn record_success(&self, now: Timestamp) {
        self.end_attempt(State::Connected, now);
    }

    /// Records that an attempt to connect has failed.
    pub(crate) fn record_failure(&self, now: Timestamp) {
        self.end_attempt(State::Failed, now);
    }

    fn end_attempt(&self, outcome: State, now: Timestamp) {
        if let Some(end) = &mut *self.reconnect_end.lock() {
            *end = now.min(*end);
        }
        // `Connected` lasts until the process is idle, even if a later attempt fails.
        if !self.has_connected_since_idle() {
            self.state.send_replace(outcome);
        }
    }

    pub(super) fn become_idle(&self, allowance: Duration) {
        self.state.send_replace(State::Idle { allowance });
    }
}
