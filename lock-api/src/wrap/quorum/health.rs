//! Whether enough nodes can grant locks.

use futures::{StreamExt as _, stream::FuturesUnordered};

use super::{MAX_NODE_TIMEOUT, Quorum, tally::Tally};
use crate::{Effect, HealthReport, Result, backend::Connecting};

impl Quorum {
    /// How long it took until enough nodes had responded, and how long until enough of them grant
    /// new locks. The other nodes are waited for only if they can shorten that.
    pub(super) async fn health(&self) -> Result<HealthReport> {
        let mut calls = self.broadcast(|node| async move { node.server.check_health().await });
        let mut tally = Tally::default();
        let deadline = self.runtime.now() + MAX_NODE_TIMEOUT;
        let grants = |report: HealthReport| {
            if report.quarantine.is_zero() { Ok(report) } else { Err(report) }
        };
        while tally.yes.len() < self.needed
            && self.count_next(&mut tally, &mut calls, deadline, grants).await
        {}

        // The report with the least value that enough nodes stay within.
        let among_needed = |field: fn(&HealthReport) -> _| {
            let mut all: Vec<_> =
                tally.yes.iter().chain(&tally.no).map(|(_, report)| report).collect();
            all.sort_by_key(|report| field(report));
            all.get(self.needed - 1).copied().cloned()
        };
        match among_needed(|report| report.round_trip).zip(among_needed(|report| report.quarantine))
        {
            Some((HealthReport { round_trip, .. }, last_to_open)) => {
                Ok(HealthReport { round_trip, ..last_to_open })
            }
            None => Err(self.no_quorum(tally, Effect::None)),
        }
    }

    /// While no node has been connected: waits for the first attempts of enough of them.
    pub(super) fn first_connection(&self) -> Option<Connecting<'_>> {
        let each = self.nodes.iter().map(|node| node.server.first_connection());
        let attempts: FuturesUnordered<_> = each.collect::<Option<Vec<_>>>()?.into_iter().collect();
        Some(Box::pin(attempts.take(self.needed).collect()))
    }
}
