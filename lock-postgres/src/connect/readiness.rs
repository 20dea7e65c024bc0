//! Gives callers extra time to connect on first use and after an idle period.
//!
//! The connection attempt continues after that time has expired.

use std::time::Duration;

use leasehold::{Runtime, Timestamp, timeout_at};
use tokio::{sync::watch, task::unconstrained};

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Nobody has asked for a connection. The first who does waits for so long.
    Idle(Duration),
    /// Callers wait until then.
    Connecting(Timestamp),
    Failed,
    /// Operations may have been sent. It stays so if the connection breaks.
    Connected,
}

pub(super) struct Readiness(watch::Sender<State>);

impl Readiness {
    pub(super) fn new(allowance: Duration) -> Self {
        Self(watch::Sender::new(State::Idle(allowance)))
    }

    /// Whether there has been a connection since the process was last idle.
    pub(super) fn was_connected(&self) -> bool {
        *self.0.borrow() == State::Connected
    }

    /// Waits until the attempt to connect or its allowance is over. The first caller `begin`s it.
    pub(super) async fn wait(&self, runtime: &Runtime, begin: impl FnOnce() + Send) {
        let is_first = self.0.send_if_modified(|state| {
            let State::Idle(allowance) = *state else { return false };
            *state = State::Connecting(runtime.now() + allowance);
            true
        });
        if is_first {
            begin();
        }

        let mut states = self.0.subscribe();
        let State::Connecting(deadline) = *states.borrow_and_update() else { return };
        // Under a `block_on` within a task, tokio's budget is never refilled.
        timeout_at(runtime.clock(), deadline, unconstrained(states.changed())).await;
    }

    pub(super) fn record_attempt(&self, has_succeeded: bool) {
        if !self.was_connected() {
            self.0.send_replace(if has_succeeded { State::Connected } else { State::Failed });
        }
    }

    pub(super) fn become_idle(&self, allowance: Duration) {
        self.0.send_replace(State::Idle(allowance));
    }
}
