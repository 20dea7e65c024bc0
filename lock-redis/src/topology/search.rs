//! Searches a Cluster for its slot map when one node, the *suspect*, can't be used.
//!
//! A search runs before a connection to a primary is made, and when a redirect can't be followed.
//! It asks several nodes at once, and takes the first complete map from a known node other than the
//! suspect. Failing that, it falls back on the suspect's own report. The last resort is a *foreign*
//! report, which shares no node with the known map, and means that the Cluster was created again.

use std::time::Duration;

use leasehold::{Result, Timestamp, observe};
use redis::ConnectionAddr;

use super::{cluster::Cluster, report::Report};

/// The minimum time between two searches. In an outage, each connection requests many per second.
const MIN_SEARCH_INTERVAL: Duration = Duration::from_millis(250);

/// How many nodes of the map a search asks at first.
const FIRST_NODES: usize = 6;

/// The addresses that a search queries.
struct Candidates {
    first: Vec<ConnectionAddr>,
    /// Queried only if no known node among the first responds.
    second: Vec<ConnectionAddr>,
}

/// What a search has received so far.
#[derive(Default)]
struct Progress {
    /// How many nodes of the known Cluster have responded.
    known_responses: usize,
    /// The suspect's report, as a fallback. It is discarded once another node has a complete map.
    suspect_report: Option<Report>,
    /// The most complete foreign report from a host in the URL.
    foreign_report: Option<Report>,
}

impl Progress {
    fn record_foreign(&mut self, report: Report) {
        self.foreign_report = Some(match self.foreign_report.take() {
            Some(earlier) => earlier.or_more_complete(report),
            None => report,
        });
    }
}

impl Cluster {
    /// Updates the map from several nodes, unless a search has just ended. `last_search` is the
    /// content of the mutex [`Cluster::search_lock`], which the caller holds.
    pub(super) async fn search(
        &self,
        last_search: &mut Option<Timestamp>,
        suspect: &ConnectionAddr,
    ) {
        if let Some(ended) = *last_search
            && self.runtime().now().since(ended) < MIN_SEARCH_INTERVAL
        {
            return;
        }

        let candidates = self.candidates(suspect);
        let mut progress = Progress::default();
        for addresses in [candidates.first, candidates.second] {
            self.query_candidates(&addresses, suspect, &mut progress).await;
            if progress.known_responses > 0 {
                break;
            }
        }

        if let Err(error) = self.use_fallback_report(progress) {
            observe::debug!(%error, "the search found no slot map");
        }
        *last_search = Some(self.runtime().now());
    }

    /// Learns from the reports of these nodes as they arrive, until one has a complete map. The
    /// suspect's report and foreign ones are only recorded in `progress`.
    async fn query_candidates(
        &self,
        addresses: &[ConnectionAddr],
        suspect: &ConnectionAddr,
        progress: &mut Progress,
    ) {
        let mut reports = self.query_all(addresses);
        while let Some(report) = reports.next().await {
            if self.is_foreign(&report) {
                if self.seeds.contains(&report.from) && report.ensure_up().is_ok() {
                    progress.record_foreign(report);
                }
                continue;
            }

            reports.note_response();
            progress.known_responses += 1;
            // The suspect may be silent, and a lease holder must soon query the others again, so a
            // majority is enough.
            if progress.known_responses * 2 > addresses.len() {
                reports.note_enough();
            }

            // The suspect may be an old primary that does not know yet that it was replaced, so its
            // report counts last.
            if report.from == *suspect {
                progress.suspect_report = Some(report);
                continue;
            }
            let is_accepted = self.learn(&report).is_ok();
            if is_accepted && report.is_complete() {
                progress.suspect_report = None;
                return;
            }
        }
    }

    /// Uses the suspect's report, or a foreign one if no known node has responded.
    fn use_fallback_report(&self, progress: Progress) -> Result<()> {
        if let Some(report) = progress.suspect_report {
            return self.learn(&report);
        }

        if progress.known_responses == 0
            && let Some(report) = progress.foreign_report
        {
            let server = report.from.to_string();
            observe::warn!(server, "no known node answers: using the new Cluster at this host");
            let state = &mut *self.state.lock();
            // The new Cluster's epochs start over, but recovery needs a number that keeps growing.
            state.earlier_epochs += state.epoch;
            return self.install(state, &report);
        }
        Ok(())
    }

    fn candidates(&self, suspect: &ConnectionAddr) -> Candidates {
        let mut members = self.other_members(suspect);
        // Shuffles them, so that the processes of a fleet don't all ask the same nodes.
        members.sort_by_cached_key(|_| self.runtime().entropy().unit().to_bits());

        // Connected primaries respond without a handshake. But those connections may be dead, so
        // they get at most half of the places.
        let (connected, unconnected): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|address| self.link_to(address).is_some());
        let mut connected = connected.into_iter();
        let mut unconnected = unconnected.into_iter();
        let mut first: Vec<_> = connected.by_ref().take(FIRST_NODES / 2).collect();
        let places_left = FIRST_NODES - first.len();
        first.extend(unconnected.by_ref().take(places_left));

        // The URL's hosts are always among the first, since all known nodes may have new addresses.
        first.extend(self.seeds.iter().filter(|seed| *seed != suspect).cloned());
        first.push(suspect.clone());
        Candidates { first, second: connected.chain(unconnected).collect() }
    }

    /// The addresses of the nodes in the map, without the suspect and the URL's hosts.
    fn other_members(&self, suspect: &ConnectionAddr) -> Vec<ConnectionAddr> {
        let state = self.state.lock();
        let addresses = state.map.members().filter_map(|member| member.address(suspect));
        addresses.filter(|address| address != suspect && !self.seeds.contains(address)).collect()
    }
}
