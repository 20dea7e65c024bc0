//! Finds the leases that outlast the requests which took them.

use std::time::Duration;

use leasehold::LockKey;

use super::{
    Node,
    ledger::{Asked, Phase},
};

/// For how many ttls a release may be on its way, or a spawned task may go on with the guard. That
/// outlasts the delays of a generated plan.
const TTLS_TO_WAIT: u32 = 10;

/// A key that is still held long after the end of the request that took it.
#[derive(Debug)]
pub(crate) struct Kept {
    pub(crate) client: u32,
    /// The request's place among the calls of the run.
    pub(crate) request: usize,
    pub(crate) key: LockKey,
}

impl Node {
    /// Waits until the leases that this process's requests took are over, and returns those that
    /// stay. All its requests must have ended.
    pub(crate) async fn kept_by_requests(&self) -> Vec<Kept> {
        let ttl = self.world.settings.ttl;
        let (_, calm) = self.world.settings.phases();
        let end = self.runtime.now() + (ttl * TTLS_TO_WAIT).min(calm / 6);

        let mut pause = Duration::from_millis(1);
        loop {
            let kept = self.held_by_requests();
            if kept.is_empty() || self.runtime.now() >= end {
                return kept;
            }

            self.runtime.sleep_until((self.runtime.now() + pause).min(end)).await;
            pause *= 2;
        }
    }

    fn held_by_requests(&self) -> Vec<Kept> {
        let now = self.world.now();
        let state = self.world.state();

        let kept = |asked: &Asked| {
            let request = asked.owner.request?;
            let tenure = state.tenures.open.get(&asked.request.id())?;
            let is_ours = (tenure.client, tenure.life) == (self.client, self.life);
            let is_held = asked.phase == Phase::Holding && !tenure.over && tenure.until > now;
            let key = asked.request.key().clone();
            (is_ours && is_held).then_some(Kept { client: self.client, request, key })
        };
        state.waits.asked.values().filter_map(kept).collect()
    }
}
