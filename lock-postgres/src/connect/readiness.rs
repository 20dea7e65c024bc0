//! Gives callers extra time to connect on first use and after an idle period: the *allowance*.
//!
//! - If there is no connection, callers spend it in [`Readiness::wait`], before their timeouts
//!   start.
//! - If a kept connection turns out to be stale, their operations are already under way.
//!   [`Readiness::reconnect_end`] then tells them for how long their timeouts don't count.
//!
//! The connection attempt continues after the allowance has run out.

use std::time::Duration;

use leasehold::{__internal::Mutex, Runtime, Timestamp, timeout_at};
use tokio::{sync::watch, task::unconstrained};

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// No caller has asked for a connection yet. The first one starts this allowance.
    Idle(Duration),
    /// Callers wait until then.
    Connecting(Timestamp),
    /// The last attempt has failed, so callers no longer wait here.
    Failed,
    /// Operations may have been sent. It stays so if the connection breaks.
    Connected,
}

pub(crate) struct Readiness {
    state: watch::Sender<State>,
    /// When the first attempt to connect after the last idle period, or its allowance, is over.
    reconnect_end: Mutex<Option<Timestamp>>,
}

impl Readiness {
    pub(crate) fn new(allowance: Duration) -> Self {
        Self { state: watch::Sender::new(State::Idle(allowance)), reconnect_end: Mutex::new(None) }
    }

    /// Whether there has been a connection since the process was last idle.
    pub(crate) fn was_connected(&self) -> bool {
        *self.state.borrow() == State::Connected
    }

    /// Waits until the attempt to connect or its allowance is over. The first caller `begin`s it.
    pub(crate) async fn wait(&self, runtime: &Runtime, begin: impl FnOnce() + Send) {
        let is_first = self.state.send_if_modified(|state| {
            let State::Idle(allowance) = *state else { return false };
            *state = State::Connecting(runtime.now() + allowance);
            true
        });
        if is_first {
            begin();
        }

        let mut states = self.state.subscribe();
        let State::Connecting(deadline) = *states.borrow_and_update() else { return };
        // Under a `block_on` within a task, tokio's budget is never refilled.
        timeout_at(runtime.clock(), deadline, unconstrained(states.changed())).await;
    }

    /// Until when operations that are under way wait for a connection outside of their timeouts.
    pub(crate) fn reconnect_end(&self) -> Option<Timestamp> {
        *self.reconnect_end.lock()
    }

    pub(super) fn allow_reconnect_until(&self, deadline: Timestamp) {
        *self.reconnect_end.lock() = Some(deadline);
    }

    pub(crate) fn record_attempt(&self, has_succeeded: bool, now: Timestamp) {
        if let Some(end) = &mut *self.reconnect_end.lock() {
            *end = now.min(*end);
        }
        if !self.was_connected() {
            self.state.send_replace(if has_succeeded { State::Connected } else { State::Failed });
        }
    }

    pub(super) fn become_idle(&self, allowance: Duration) {
        self.state.send_replace(State::Idle(allowance));
    }
}
