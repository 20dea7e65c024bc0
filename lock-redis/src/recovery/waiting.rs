//! Lets callers wait until a server's quarantine ends, or until it extends leases again.
//!
//! These waits send nothing. They are woken by the responses to the regular heartbeats.

use std::time::Duration;

use leasehold::{Timestamp, timeout_at};

use super::{registration::Registration, server::Grants};
use crate::timing::{PROMPT_ROUND_TRIP, SHORTEST_QUARANTINE};

/// The time to reclaim for the absent processes once they are due, and to learn that the quarantine
/// has ended.
const OPENING_MARGIN: Duration = Duration::from_secs(2);

impl Registration {
    /// Waits until the quarantine is over. False if that is not before `until`.
    pub(crate) async fn wait_until_open(&self, until: Timestamp) -> bool {
        self.wait_for(until, |grants| *grants == Grants::All).await
    }

    /// Waits until the quarantine ends, unless the server awaits other processes, so that the first
    /// lock on a new server is granted. `until` is the usual deadline for this wait.
    pub(crate) async fn wait_for_short_quarantine(&self, until: Timestamp) {
        let until = self.with(|server, _| server.short_quarantine_ends(until, self.now()));
        self.wait_for(until, |grants| *grants != Grants::Soon).await;
    }

    /// Waits until the quarantine is over, provided that it is going to end by `latest`.
    pub(crate) async fn outlast_quarantine(&self, latest: Timestamp) {
        // The quarantine's end is known only once the other processes have uploaded the absent
        // ones' manifests.
        let all_are_back = self.with(|server, _| server.epoch.began()) + SHORTEST_QUARANTINE;
        if self.wait_until_open(all_are_back).await {
            return;
        }

        let end = self.now() + self.remaining_quarantine();
        if end <= latest + PROMPT_ROUND_TRIP {
            self.wait_until_open(end + OPENING_MARGIN).await;
        }
    }

    async fn wait_for(&self, until: Timestamp, is_wanted: fn(&Grants) -> bool) -> bool {
        let mut grants = self.grants.subscribe();
        let clock = self.process.runtime.clock();
        timeout_at(clock, until, grants.wait_for(is_wanted))
            .await
            .is_some_and(|waited| waited.is_ok())
    }

    /// Waits until leases may be extended. False if that is not before `until`.
    pub(crate) async fn wait_to_extend(&self, until: Timestamp) -> bool {
        let mut grants = self.grants.subscribe();
        loop {
            let from = self.with(|server, _| server.extends_from());
            let now = self.now();
            if now >= from || now >= until {
                return now >= from;
            }
            timeout_at(self.process.runtime.clock(), from.min(until), grants.changed()).await;
        }
    }
}
