//! The methods of [`Registration`] that describe a server's quarantine, or wait for it to end.
//!
//! In a quarantine, the server grants no new locks, and at first extends no leases either. The
//! waits send nothing. They are woken by the responses to the regular heartbeats.

use std::time::Duration;

use leasehold::{Holder, Timestamp, timeout_at};

use super::Registration;
use crate::{
    recovery::server::QuarantineState,
    timing::{PROMPT_ROUND_TRIP, SHORTEST_QUARANTINE},
};

/// The time to reclaim for the absent processes once they are due, and to learn that the quarantine
/// has ended.
const OPENING_MARGIN: Duration = Duration::from_secs(2);

impl Registration {
    /// How long the quarantine of a new epoch lasts at least.
    pub(crate) fn min_quarantine(&self) -> Duration {
        self.settings.min_quarantine
    }

    /// How much longer the current quarantine lasts at most.
    pub(crate) fn remaining_quarantine(&self) -> Duration {
        self.with(|server, _| server.epoch.remaining_quarantine(self.now()))
    }

    /// Whether the quarantine certainly lasts beyond `deadline`, unless an operator ends it.
    pub(crate) fn quarantine_outlasts(&self, deadline: Timestamp) -> bool {
        self.with(|server, _| server.quarantine_outlasts(deadline, self.now()))
    }

    /// A sample of the processes for which the current quarantine waits.
    pub(crate) fn awaited(&self) -> Vec<Holder> {
        self.with(|server, _| server.epoch.status.awaited_sample.clone())
    }

    /// Waits until the quarantine is over, but not beyond `until`. Returns whether it is over.
    pub(crate) async fn wait_until_open(&self, until: Timestamp) -> bool {
        self.wait_for(until, |state| *state == QuarantineState::Over).await
    }

    /// Waits for the end of a quarantine that awaits no other process, so that the first lock on a
    /// new server is granted. The deadline `until` is extended for a slow server or a failover.
    pub(crate) async fn wait_for_short_quarantine(&self, until: Timestamp) {
        let until = self.with(|server, _| server.short_quarantine_ends(until, self.now()));
        self.wait_for(until, |state| *state != QuarantineState::EndsSoon).await;
    }

    /// Waits for the end of any quarantine, even one that awaits other processes. Gives up as soon
    /// as it is known to last beyond `latest`. Otherwise it may wait a little past that time.
    pub(crate) async fn wait_for_any_quarantine(&self, latest: Timestamp) {
        // The quarantine's end is known only once the other processes have uploaded the absent
        // ones' manifests. They do so when they return, and every holder that can reach the server
        // is back within `SHORTEST_QUARANTINE` of the epoch's start (`timing.rs` checks that).
        let others_are_back = self.with(|server, _| server.epoch.began()) + SHORTEST_QUARANTINE;
        if self.wait_until_open(others_are_back).await {
            return;
        }

        let end = self.now() + self.remaining_quarantine();
        // This estimate of the end can be late by a round trip.
        if end <= latest + PROMPT_ROUND_TRIP {
            self.wait_until_open(end + OPENING_MARGIN).await;
        }
    }

    async fn wait_for(&self, until: Timestamp, is_wanted: fn(&QuarantineState) -> bool) -> bool {
        let mut quarantine_state = self.quarantine_state.subscribe();
        let clock = self.process.runtime.clock();
        let waited = timeout_at(clock, until, quarantine_state.wait_for(is_wanted)).await;
        matches!(waited, Some(Ok(_)))
    }

    /// Waits until leases may be extended, but not beyond `until`. Returns whether they may.
    pub(crate) async fn wait_to_extend(&self, until: Timestamp) -> bool {
        let mut quarantine_state = self.quarantine_state.subscribe();
        loop {
            let wait_until = self.with(|server, _| server.extensions_wait_until());
            let now = self.now();
            let Some(from) = wait_until.filter(|from| now < *from) else { return true };
            if now >= until {
                return false;
            }
            // The response to a heartbeat can make that time earlier.
            timeout_at(self.process.runtime.clock(), from.min(until), quarantine_state.changed())
                .await;
        }
    }
}
