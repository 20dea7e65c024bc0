//! What this process has learned from its searches, each of which queries all Sentinels.
//!
//! [`Sentinels`](super::Sentinels) keeps this behind a mutex. The main rule is in [`State::learn`]:
//! a Sentinel that has missed a failover must not lead the process back to the old primary.

use std::time::Duration;

use leasehold::{Error, Result, Timestamp, observe};
use redis::ConnectionAddr;

use super::tally::Tally;
use crate::{fitness::Finding, recovery::Confirmation};

#[derive(Default)]
pub(super) struct State {
    pub(super) last_search: Option<FinishedSearch>,
    pub(super) latest_failover: Option<Failover>,
    /// How many replicas the Sentinels know. Each of them may be promoted.
    pub(super) replicas: usize,
    confirmed: Option<ConfirmedPrimary>,
    /// The preflight's finding if the Sentinels of the last search could not safely confirm the
    /// primary.
    pub(super) finding: Option<Finding>,
    has_warned_of_unsafe_url: bool,
    /// The `down-after-milliseconds` in the last response.
    pub(super) down_after: Option<Duration>,
    /// The epoch id of the primary that was connected last, which changes with a restart or a
    /// promotion. `None` before the first connection.
    pub(super) connected_epoch_id: Option<String>,
}

pub(super) struct FinishedSearch {
    pub(super) ended_at: Timestamp,
    /// An error if the search did not find the primary.
    pub(super) result: Result<()>,
}

/// A failover that a Sentinel has reported.
pub(super) struct Failover {
    /// Increases with each failover.
    pub(super) number: u64,
    primary: ConnectionAddr,
    last_reported_at: Timestamp,
}

/// The primary that a majority of the Sentinels has named last.
struct ConfirmedPrimary {
    address: ConnectionAddr,
    confirmation: Confirmation,
}

impl State {
    /// Why the last search did not find the primary.
    pub(super) fn search_error(&self) -> Option<&Error> {
        self.last_search.as_ref()?.result.as_ref().err()
    }

    /// The last confirmation, if it was for this primary. It may have expired.
    pub(super) fn confirmation_of(&self, primary: &ConnectionAddr) -> Option<Confirmation> {
        let confirmed = self.confirmed.as_ref()?;
        (confirmed.address == *primary).then_some(confirmed.confirmation)
    }

    /// Keeps what the preflight needs, and warns once if the URL is unsafe.
    pub(super) fn record_finding(&mut self, tally: &Tally, primary_name: &str) {
        let Some(last_response) = tally.responses.last() else { return };
        self.down_after = last_response.down_after;
        self.finding = tally.finding(primary_name);

        if let Some(Finding { reason, remedy, .. }) = &self.finding
            && tally.is_url_unsafe()
            && !self.has_warned_of_unsafe_url
        {
            self.has_warned_of_unsafe_url = true;
            observe::warn!(reason, remedy, "unsafe url of Sentinels");
        }
    }

    /// Records the responses to a search that began at `sent`. Returns the primary after the latest
    /// failover, if they name it.
    ///
    /// Sentinels that know only an earlier failover may be partitioned with the old primary. They
    /// are believed only if they are a majority, and no Sentinel has reported the later failover
    /// for the time of `margin`. The Sentinels must then have been set up again.
    pub(super) fn learn(
        &mut self,
        tally: &Tally,
        sent: Timestamp,
        margin: Duration,
    ) -> Option<ConnectionAddr> {
        let newest = tally.newest()?;
        let majority_age = tally.age_of_majority(&newest.primary);
        let has_majority = majority_age.is_some();

        // Only a majority can lower the number of replicas.
        let replicas = tally.responses.iter().map(|response| response.replicas).max()?;
        self.replicas = if has_majority { replicas } else { replicas.max(self.replicas) };

        let missed_failover = self.latest_failover.as_ref().filter(|latest| {
            let were_set_up_again = has_majority && sent.since(latest.last_reported_at) >= margin;
            newest.failover < latest.number && !were_set_up_again
        });
        match missed_failover {
            Some(latest) if latest.primary != newest.primary => return None,
            // The responses are outdated, but they name the right primary anyway.
            Some(_) => {}
            None => {
                self.latest_failover = Some(Failover {
                    number: newest.failover,
                    primary: newest.primary.clone(),
                    last_reported_at: sent,
                });
            }
        }

        if let Some(age) = majority_age {
            let confirmation = Confirmation { sent, age };
            self.confirmed =
                Some(ConfirmedPrimary { address: newest.primary.clone(), confirmation });
        }
        Some(newest.primary.clone())
    }
}
