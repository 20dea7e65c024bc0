//! What the preflight reports about the Sentinels. Each search updates this from its [`Tally`].
//!
//! There are two warnings. Either too few Sentinels name the primary, or the URL is *unsafe*: it
//! omits Sentinels that this user may not list, and those could replace the primary unnoticed.

use std::time::Duration;

use leasehold::observe;

use super::tally::{Evidence, Tally};
use crate::fitness::{Check, Finding, Severity};

/// The facts from the last search that got a response.
#[derive(Default)]
pub(super) struct PreflightFacts {
    /// Why the Sentinels could not safely confirm the primary. `None` if they could.
    pub(super) finding: Option<Finding>,
    /// The Sentinels' setting `down-after-milliseconds`.
    pub(super) down_after: Option<Duration>,
    has_logged_unsafe_url: bool,
}

impl PreflightFacts {
    pub(super) fn record(&mut self, tally: &Tally, primary_name: &str) {
        let Some(last_response) = tally.responses.last() else { return };
        self.down_after = last_response.down_after;

        let is_url_unsafe = tally.url_omits_sentinels() && tally.evidence() != Evidence::Hellos;
        self.finding = if !tally.has_enough_votes() {
            Some(too_few_votes_warning(tally, primary_name))
        } else if is_url_unsafe {
            let warning = unsafe_url_warning(tally);
            self.log_unsafe_url_once(&warning);
            Some(warning)
        } else {
            None
        };
    }

    /// The preflight may never run, so this warning is logged too.
    fn log_unsafe_url_once(&mut self, Finding { reason, remedy, .. }: &Finding) {
        if !self.has_logged_unsafe_url {
            self.has_logged_unsafe_url = true;
            observe::warn!(reason, remedy, "unsafe url of Sentinels");
        }
    }
}

fn too_few_votes_warning(tally: &Tally, primary_name: &str) -> Finding {
    let needed = tally.votes_needed();
    let reason = format!(
        "fewer than the required {needed} Sentinels confirm the primary: locks are granted only while it has replicas, and all of them are connected"
    );
    let remedy = format!(
        "start or reconnect the missing Sentinels. Only if they were removed permanently, run `SENTINEL RESET {primary_name}` on one Sentinel at a time, 30 s apart, while the primary is healthy. `quorum` must not exceed the number of Sentinels"
    );
    Finding { check: Check::Replicas, severity: Severity::Warn, reason, remedy }
}

fn unsafe_url_warning(tally: &Tally) -> Finding {
    let address_count = tally.address_count;
    let sentinel_count = tally.sentinel_count();
    let has_quorum_check = tally.evidence() == Evidence::QuorumCheck;
    let when = if has_quorum_check { " until `CKQUORUM` notices that" } else { "" };
    let reason = format!(
        "the url names {address_count} of {sentinel_count} Sentinels, and this user may not list the others: if those in the url are cut off with the primary, two processes can hold one lock{when}"
    );
    let remedy = "name all Sentinels in the url, or allow `+sentinel|sentinels` and `+sentinel|myid` on each".to_owned();
    Finding { check: Check::Replicas, severity: Severity::Warn, reason, remedy }
}
