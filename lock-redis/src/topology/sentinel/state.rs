//! What this process has learned from its searches, each of which queries all Sentinels.
//!
//! [`Sentinels`](super::Sentinels) keeps the [`State`] behind a mutex. The main rule is in
//! [`State::accept_primary`]: Sentinels that have missed a failover must not lead the process back
//! to the old primary.

use std::time::Duration;

use leasehold::{Error, Result, Timestamp};
use redis::ConnectionAddr;

use super::{
    preflight::PreflightFacts,
    tally::{Agreement, Tally},
};
use crate::recovery::Confirmation;

#[derive(Default)]
pub(super) struct State {
    // For connecting:
    pub(super) last_search: Option<FinishedSearch>,
    /// `None` until a search has found the primary.
    pub(super) latest_failover: Option<Failover>,
    /// The epoch id of the primary that was connected last, which changes with a restart or a
    /// promotion. `Sentinels::verify` sets it, so it is `None` before the first connection.
    pub(super) connected_epoch_id: Option<String>,

    // For recovery, which needs evidence that its server is still the primary:
    confirmed: Option<ConfirmedPrimary>,
    /// How many replicas the Sentinels know. Each of them may be promoted.
    pub(super) replicas: usize,

    pub(super) preflight: PreflightFacts,
}

pub(super) struct FinishedSearch {
    pub(super) ended_at: Timestamp,
    /// An error if the search did not find the primary.
    pub(super) result: Result<()>,
}

/// A failover that a Sentinel has reported.
pub(super) struct Failover {
    /// Increases with each failover. The original primary has the number 0.
    pub(super) number: u64,
    primary: ConnectionAddr,
    last_reported_at: Timestamp,
}

/// The primary that enough Sentinels have named last.
struct ConfirmedPrimary {
    address: ConnectionAddr,
    confirmation: Confirmation,
}

impl State {
    pub(super) const fn has_connected(&self) -> bool {
        self.connected_epoch_id.is_some()
    }

    /// Why the last search did not find the primary.
    pub(super) fn search_error(&self) -> Option<&Error> {
        self.last_search.as_ref()?.result.as_ref().err()
    }

    /// The last confirmation, if it was for this primary. It may have expired.
    pub(super) fn confirmation_of(&self, primary: &ConnectionAddr) -> Option<Confirmation> {
        let confirmed = self.confirmed.as_ref()?;
        (confirmed.address == *primary).then_some(confirmed.confirmation)
    }

    /// Updates the number of replicas. Overlooking a replica is unsafe, so any response can raise
    /// the number, but it is lowered only if enough Sentinels agree on the primary.
    pub(super) fn record_replicas(&mut self, tally: &Tally) {
        let counts = tally.responses.iter().map(|response| response.replicas);
        let Some(reported) = counts.max() else { return };
        self.replicas =
            if tally.has_enough_votes() { reported } else { reported.max(self.replicas) };
    }

    /// Returns the primary that the search begun at `sent` has found, and records its failover and
    /// any confirmation. Returns `None` if no Sentinel has responded, or they name an old primary.
    ///
    /// `margin` is how long a replaced primary may keep serving.
    pub(super) fn accept_primary(
        &mut self,
        tally: &Tally,
        sent: Timestamp,
        margin: Duration,
    ) -> Option<ConnectionAddr> {
        let newest = tally.newest()?;

        let known = self.latest_failover.as_ref();
        let missed_failover = known.filter(|known| {
            newest.failover < known.number && !known.was_forgotten(tally, sent, margin)
        });
        match missed_failover {
            None => {
                self.latest_failover = Some(Failover {
                    number: newest.failover,
                    primary: newest.primary.clone(),
                    last_reported_at: sent,
                });
            }
            // These Sentinels lag, but name the right address anyway.
            Some(missed) if missed.primary == newest.primary => {}
            // They name an old primary, and may be partitioned with it.
            Some(_) => return None,
        }

        if let Agreement::Enough { age } = tally.agreement() {
            let confirmation = Confirmation { sent, age };
            self.confirmed =
                Some(ConfirmedPrimary { address: newest.primary.clone(), confirmation });
        }
        Some(newest.primary.clone())
    }
}

impl Failover {
    /// Whether the Sentinels were set up again since this failover, which restarts their numbering.
    /// That is assumed if enough of them agree, and nobody has reported this failover for `margin`.
    fn was_forgotten(&self, tally: &Tally, sent: Timestamp, margin: Duration) -> bool {
        tally.has_enough_votes() && sent.since(self.last_reported_at) >= margin
    }
}
