//! Finds leases that outlive the user requests which acquired them. The harness decides which of
//! them are leaks.

use std::time::Duration;

use leasehold::LockKey;

use super::ledger::{Acquisition, Phase};
use crate::harness::sim::Node;

/// How many TTLs to allow for a release in flight, or for a spawned task that still has the guard.
/// This exceeds the delays in generated plans.
const TTLS_TO_WAIT: u32 = 10;

/// A key that is still held long after the request that acquired it has finished.
#[derive(Debug)]
pub(crate) struct RetainedLease {
    pub(crate) client: u32,
    /// The request's index among the calls of the run.
    pub(crate) request: usize,
    pub(crate) key: LockKey,
    /// The lease's number in the trace.
    pub(crate) number: u32,
}

impl Node {
    /// Waits for the leases acquired by this process's requests to end, and returns those that
    /// don't. All requests must have finished.
    pub(crate) async fn retained_leases(&self) -> Vec<RetainedLease> {
        let ttl = self.world.settings.ttl;
        let calm = self.world.settings.phases().calm;
        let deadline = self.runtime.now() + (ttl * TTLS_TO_WAIT).min(calm / 6);

        let mut backoff = Duration::from_millis(1);
        loop {
            let retained = self.held_by_requests();
            if retained.is_empty() || self.runtime.now() >= deadline {
                return retained;
            }

            self.runtime.sleep_until((self.runtime.now() + backoff).min(deadline)).await;
            backoff *= 2;
        }
    }

    fn held_by_requests(&self) -> Vec<RetainedLease> {
        let now = self.world.now();
        let state = self.world.state();

        let retained = |acquisition: &Acquisition| {
            let request = acquisition.owner.request?;
            let lease = state.leases.open.get(&acquisition.request.id())?;
            let is_ours = (lease.client, lease.life) == (self.client, self.life);
            let is_held =
                acquisition.phase == Phase::Holding && !lease.has_ended && lease.until > now;
            let key = acquisition.request.key().clone();
            (is_ours && is_held).then_some(RetainedLease {
                client: self.client,
                request,
                key,
                number: lease.number,
            })
        };
        state.waits.acquisitions.values().filter_map(retained).collect()
    }
}
