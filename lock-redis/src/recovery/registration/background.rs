//! The methods of [`Registration`] for the loops that `node/background.rs` starts. Those loops send
//! the heartbeats, run the timers between them, and watch for a failover.

use std::{sync::Arc, time::Duration};

use leasehold::Timestamp;
use tokio::sync::Notify;

use super::Registration;
use crate::{
    recovery::{
        decisions::{
            idle,
            timers::{self, Timer, TimerAction},
        },
        log,
    },
    watch,
};

impl Registration {
    /// Fires a timer, and notifies the holders whose leases it has given up.
    ///
    /// Returns the action that the caller must run, if any, and when to fire again: by the returned
    /// time, or after the receiver reports a changed lease.
    pub(crate) fn fire_timer(
        &self,
        timer: Timer,
    ) -> (Option<TimerAction>, Option<Timestamp>, watch::Receiver<()>) {
        // Subscribe first, so that no change after the check is missed.
        let change = self.process.changes();
        let (outcome, logs_losses) = self.process.with(|state| {
            state.signals_next_change = true;
            let (slot, leases) = state.server_and_leases(self.number);
            let outcome = timers::fire(timer, &mut slot.server, leases, self.now());
            (outcome, state.notifies_holders())
        });

        // The warnings would mislead if no holder hears of the loss.
        if logs_losses && !outcome.unreplicated.is_empty() {
            log::giving_up_unreplicated(outcome.unreplicated.len());
        }
        if logs_losses && !outcome.uncopied.is_empty() {
            log::giving_up_uncopied(outcome.uncopied.len());
        }
        for id in outcome.unreplicated.iter().chain(&outcome.uncopied) {
            self.process.revocations.notify_unconfirmed(*id);
        }
        (outcome.action, outcome.next, change)
    }

    /// Returns a receiver for the next change of a lease, with which a task can sleep while this
    /// process holds nothing on this server. `None` if it holds something already.
    pub(crate) fn until_holding(&self) -> Option<watch::Receiver<()>> {
        let change = self.process.changes();
        self.process.with(|state| {
            if state.leases.has_any(self.settings.shard, self.now()) {
                return None;
            }
            state.signals_next_change = true;
            Some(change)
        })
    }

    /// Returns the signal for an immediate heartbeat.
    pub(crate) fn heartbeat_signal(&self) -> Arc<Notify> {
        Arc::clone(&self.heartbeat_signal)
    }

    /// The time until the next heartbeat.
    pub(crate) fn heartbeat_delay(&self) -> Duration {
        self.with(|server, _| server.heartbeat_delay(self.now()))
    }

    /// Takes the Cluster slot that the registry must leave because its migration is stuck, if any.
    pub(crate) fn take_stuck_slot(&self) -> Option<usize> {
        self.with(|server, _| server.stuck_slot.take())
    }

    /// Whether this process has no registry entry, lease or waiter, and so needs no heartbeats.
    pub(crate) fn is_idle(&self) -> bool {
        self.with(|server, leases| idle::is_idle(server, leases, self.now()))
    }
}
