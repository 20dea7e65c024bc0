//! The recent latency of a connection, and the size of a call that follows from it.
//!
//! A call carries one or more batches of operations. The slower the server, the more batches it
//! gets per round trip.

use std::time::Duration;

/// A call may carry one batch per this much latency. A slow server then gets enough work per round
/// trip, and on a fast one no operation waits behind a long call.
const LATENCY_PER_BATCH: Duration = Duration::from_millis(50);

/// A call may also carry one batch per this many queued renewals. The server's CPU then limits the
/// number of leases, rather than round trips and commits.
const RENEWALS_PER_BATCH: usize = 1_024;

const MAX_BATCHES_PER_CALL: usize = 16;

#[derive(Default)]
pub(crate) struct Latency {
    /// The duration of the last round trip.
    last: Duration,
    /// The duration of the last round trip that waited for a commit. It is kept apart, because on a
    /// server with slow commits the other round trips are still quick.
    last_commit: Duration,
}

impl Latency {
    pub(super) const fn record(&mut self, round_trip: Duration) {
        self.last = round_trip;
    }

    /// Records that the last round trip has waited for a commit.
    pub(super) const fn mark_last_as_commit(&mut self) {
        self.last_commit = self.last;
    }

    /// How long the next round trip may well take.
    pub(super) fn expected(&self) -> Duration {
        self.last.max(self.last_commit)
    }

    /// How many batches the next call should carry at most.
    pub(crate) fn max_batches(&self, queued_renewals: usize) -> usize {
        let for_latency = self.expected().as_millis() / LATENCY_PER_BATCH.as_millis();
        let for_latency = usize::try_from(for_latency).unwrap_or(MAX_BATCHES_PER_CALL);
        let for_renewals = queued_renewals / RENEWALS_PER_BATCH;

        for_latency.max(for_renewals).clamp(1, MAX_BATCHES_PER_CALL)
    }
}
