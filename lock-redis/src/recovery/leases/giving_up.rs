//! Gives up the leases that the server's next epoch may not know, while the server is out of reach.
//!
//! To *give up* a lease is to mark it as lost, so that its holder is told to stop before another
//! process can be granted the key (invariant 4). The contact timer in `decisions/timers.rs` calls
//! these methods, and `coverage.rs` explains the times that they compare.

use leasehold::{LeaseId, Timestamp};

use super::{
    lease::{Lease, Loss},
    table::Leases,
};
use crate::timing::MAX_PREPUBLISHED_TTL;

/// The result of one check for leases to give up.
#[derive(Debug, Default)]
pub(crate) struct GivenUp {
    /// The leases that this check has given up. No lease is given up twice.
    pub(crate) leases: Vec<LeaseId>,
    /// When the next lease must be given up, unless the server is reached before.
    pub(crate) next: Option<Timestamp>,
}

impl Leases {
    /// Gives up the leases that the replicas may not know of, once `trusted_until` has passed.
    pub(crate) fn give_up_unreplicated(
        &mut self,
        shard: usize,
        now: Timestamp,
        trusted_until: Timestamp,
    ) -> GivenUp {
        self.give_up(shard, now, |lease| Some(lease.coverage.on_replicas().max(trusted_until)))
    }

    /// Gives up the long leases that other processes may not have copied, once a new epoch may have
    /// stopped waiting for them. Short leases expire before that.
    pub(crate) fn give_up_uncopied(
        &mut self,
        shard: usize,
        now: Timestamp,
        last_heartbeat: Timestamp,
    ) -> GivenUp {
        let awaited_until = last_heartbeat + MAX_PREPUBLISHED_TTL;
        self.give_up(shard, now, |lease| {
            let is_long = lease.ttl > MAX_PREPUBLISHED_TTL;
            is_long.then_some(lease.coverage.copied_until.max(awaited_until))
        })
    }

    /// Gives up each live lease on this server whose `safe_until` time has passed. A lease without
    /// such a time is never given up.
    fn give_up(
        &mut self,
        shard: usize,
        now: Timestamp,
        safe_until: impl Fn(&Lease) -> Option<Timestamp>,
    ) -> GivenUp {
        let mut given_up = GivenUp::default();
        let is_relied_on = |lease: &Lease| lease.is_live(shard, now) && lease.loss.is_none();

        for (id, lease) in self.all.iter_mut().filter(|(_, lease)| is_relied_on(lease)) {
            let Some(deadline) = safe_until(lease) else { continue };
            if deadline <= now {
                lease.loss = Some(Loss::Unconfirmed);
                given_up.leases.push(*id);
            } else if deadline < lease.until {
                given_up.next = Some(given_up.next.map_or(deadline, |next| next.min(deadline)));
            }
        }
        given_up
    }
}
