//! Asks the primaries of a Cluster whether a shard still has the same primary.
//!
//! A failover needs the votes of most primaries. So a primary that most of them still name has not
//! been replaced, which *confirms* it for recovery. Their response is kept as a [`MajorityView`].
//!
//! The entry point is [`Cluster::renew_view`]. It asks in one of two ways, as slot maps are large:
//!
//! - `poll_epochs` reads only the primaries' Cluster epochs. Every failover increases that number,
//!   so an unchanged one renews the view.
//! - `query_maps` reads their slot maps, and records a new view.

use std::time::Duration;

use futures::stream::FuturesUnordered;
use leasehold::{Result, Timestamp};

use super::{
    cluster::{Cluster, MajorityView, State},
    fan_out::FanOut,
    report::{self, Report},
};
use crate::{
    node::Node,
    timing::{CONFIRMATION_TTL, HEARTBEAT_INTERVAL},
};

/// How long after its vote in a failover a primary may learn the result.
const ELECTION_TIME: Duration = Duration::from_secs(2);

/// The result of asking the primaries for their epochs.
enum EpochPoll {
    /// Most primaries are still in the expected epoch, so they have voted in no failover.
    Unchanged,
    /// A primary is in another epoch.
    Changed,
    TooFewResponses,
}

impl MajorityView {
    /// The epoch with which a poll can renew this view. `None` if the maps must be read again.
    fn epoch_to_poll(&self, now: Timestamp) -> Option<u64> {
        // The epoch increases when a failover's election begins. A map that was read soon after has
        // the new epoch, but may still name the old primary.
        let has_election_result =
            self.maps_read_at.since(self.epoch_first_read_at) >= ELECTION_TIME;
        let is_recent = now.since(self.maps_read_at) < HEARTBEAT_INTERVAL;
        (has_election_result && is_recent).then_some(self.epoch)
    }
}

impl State {
    /// How many primaries are a majority.
    const fn majority(&self) -> usize {
        self.map.shards.len() / 2 + 1
    }

    /// The majority's view of a shard, if it refers to the current primary.
    pub(super) fn majority_view(&self, shard_number: usize) -> Option<&MajorityView> {
        let primary_id = &self.map.shard(shard_number)?.primary.id;
        self.majority_views.get(&shard_number).filter(|view| view.primary_id == *primary_id)
    }

    fn epoch_to_poll(&self, shard_number: usize, now: Timestamp) -> Option<u64> {
        self.majority_view(shard_number)?.epoch_to_poll(now)
    }

    /// Records a view of each shard whose primary is named in the reports of most primaries.
    fn record_views(&mut self, reports: &[Report], sent: Timestamp) {
        self.majority_views.retain(|number, _| self.map.shard(*number).is_some());
        let epoch = reports.iter().map(|report| report.epoch).max().unwrap_or_default();

        for shard in &self.map.shards {
            // There is one count for each report that names this primary.
            let replica_counts: Vec<_> =
                reports.iter().filter_map(|report| report.replicas_of(&shard.primary.id)).collect();
            if replica_counts.len() < self.majority() {
                continue;
            }

            let epoch_first_read_at = match self.majority_view(shard.number) {
                Some(earlier) if earlier.epoch == epoch => earlier.epoch_first_read_at,
                _ => sent,
            };
            let view = MajorityView {
                primary_id: shard.primary.id.clone(),
                replicas: replica_counts.into_iter().max().unwrap_or_default(),
                confirmed_at: sent,
                maps_read_at: sent,
                epoch,
                epoch_first_read_at,
            };
            self.majority_views.insert(shard.number, view);
        }
    }
}

impl Cluster {
    /// When the last query was sent that confirmed this node as the shard's primary.
    pub(super) fn confirmed_at(&self, shard_number: usize, primary_id: &str) -> Option<Timestamp> {
        let state = self.state.lock();
        let view = state.majority_view(shard_number)?;
        (view.primary_id == primary_id).then_some(view.confirmed_at)
    }

    /// Asks the primaries to confirm this node as the shard's primary. Afterwards,
    /// [`confirmed_at`](Self::confirmed_at) shows whether they did.
    pub(super) async fn renew_view(&self, shard_number: usize, primary_id: &str, now: Timestamp) {
        let epoch_to_poll = self.state.lock().epoch_to_poll(shard_number, now);
        if let Some(epoch) = epoch_to_poll {
            // Too few responses are no reason to read the maps: the same primaries would be asked.
            let poll = self.poll_epochs(epoch, now).await;
            // A new connection may have discarded the view during the poll.
            let is_view_gone = || self.confirmed_at(shard_number, primary_id).is_none();
            let needs_maps = matches!(poll, EpochPoll::Changed) || is_view_gone();
            if !needs_maps {
                return;
            }
        }
        self.query_maps(primary_id).await;
    }

    /// Asks the primaries for their epochs. If most are still in `epoch`, renews the views of all
    /// shards whose [`MajorityView::epoch_to_poll`] is that epoch.
    async fn poll_epochs(&self, epoch: u64, sent: Timestamp) -> EpochPoll {
        let nodes = self.nodes();
        let mut still_needed = self.state.lock().majority();
        let mut responses = self.fan_out(nodes.iter().map(|node| epoch_of(node)));

        while still_needed > 0 {
            match responses.next().await {
                Some(Ok(reported)) if reported == epoch => still_needed -= 1,
                Some(Ok(_)) => return EpochPoll::Changed,
                Some(Err(_)) => {}
                None => return EpochPoll::TooFewResponses,
            }
        }

        let views = &mut self.state.lock().majority_views;
        for view in views.values_mut().filter(|view| view.epoch_to_poll(sent) == Some(epoch)) {
            view.confirmed_at = view.confirmed_at.max(sent);
        }
        EpochPoll::Unchanged
    }

    /// Reads the primaries' slot maps, until most have named this primary, or one has named its
    /// successor. Primaries are compared by node id, so only a successor's map needs its addresses
    /// translated by the user's `address_map`.
    async fn query_maps(&self, primary_id: &str) {
        let sent = self.runtime().now();
        let nodes = self.nodes();
        let majority = self.state.lock().majority();
        let mut responses = self.fan_out(nodes.iter().map(|node| report_of(node)));
        let mut confirming = Vec::new();

        while confirming.len() < majority {
            let Some(result) = responses.next().await else { return };
            let Ok(report) = result else { continue };
            let names_primary = report.replicas_of(primary_id).is_some();
            if names_primary {
                confirming.push(report);
            } else if report.is_complete() {
                // Another node has taken over, unless this report is rejected as outdated.
                let translated = report.translated(&self.config.address_map).await;
                let learned = translated.and_then(|report| self.learn(&report));
                if learned.is_ok() {
                    return;
                }
            }
        }

        self.state.lock().record_views(&confirming, sent);
    }

    /// Waits for the responses only as long as a confirmation lasts. A primary that hangs must not
    /// keep the others from being asked again.
    fn fan_out<F: Future + Send>(
        &self,
        queries: impl Iterator<Item = F>,
    ) -> FanOut<'_, FuturesUnordered<F>> {
        let response_timeout = self.config.response_timeout.get();
        FanOut::new(queries.collect(), self.runtime(), response_timeout, CONFIRMATION_TTL)
    }
}

async fn epoch_of(primary: &Node) -> Result<u64> {
    let link = primary.first_link().await?;
    report::query_epoch(&link).await
}

async fn report_of(primary: &Node) -> Result<Report> {
    let link = primary.first_link().await?;
    Report::query_untranslated(&link).await
}
