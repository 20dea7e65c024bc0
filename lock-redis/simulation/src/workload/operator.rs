//! An operator, who ends the leases of other processes.

use leasehold::{Capability, Effect, LockKey, Release, Result};

use super::Worker;
use crate::{
    client_log::{KnownLease, Revocation},
    request::Revoking,
    rng::SeededRng,
};

impl Worker {
    /// Frees the keys of crashed holders, and occasionally a random key.
    pub(super) async fn run_operator(&self, mut rng: SeededRng) {
        let mut ways = [Revoking::Key, Revoking::ById, Revoking::Key, Revoking::ByToken];
        ways.rotate_left(self.process.client as usize % 4);

        loop {
            self.sleep(rng.duration_below(&[1_000])).await;
            if self.now() >= self.until {
                return;
            }

            let random_key = self.workload.pick_key(&mut rng);
            let stuck_key = self.log.lock().orphaned_keys.pop();
            let Some(key) =
                stuck_key.or(rng.percent(self.workload.mix.revocations).then_some(random_key))
            else {
                continue;
            };
            self.revoke(key, ways[0]).await;
            ways.rotate_left(1);
        }
    }

    /// Revokes the whole key if it has no lease that can be ended in this way.
    pub(super) async fn revoke(&self, key: usize, how: Revoking) {
        let lease = self.latest_lease(key, how);
        let revocation = Revocation {
            key,
            only: lease.map(|lease| lease.acquisition),
            is_release: lease.is_some() && how == Revoking::ById,
            by: self.process,
            requested_at: self.now(),
            responded_at: None,
            found_nothing: false,
        };
        let index = self.log.lock().revocations.len();
        self.log.lock().revocations.push(revocation);

        let found_nothing = match self.end_leases(&self.key(key), lease, how).await {
            Ok(has_ended_any) => !has_ended_any,
            // It has ended leases during a quarantine.
            Err(error) if error.held().is_some() && error.effect() == Effect::Unknown => false,
            Err(_) => return,
        };
        let responded_at = Some(self.now());
        self.log.lock().revocations[index] =
            Revocation { responded_at, found_nothing, ..revocation };
    }

    fn latest_lease(&self, key: usize, how: Revoking) -> Option<KnownLease> {
        let log = self.log.lock();
        let lease = *log.latest_leases.get(&key)?;
        let acquisition = &log.acquisitions[lease.acquisition];
        let is_suitable = match how {
            Revoking::Key => false,
            Revoking::ByToken => true,
            // A release leaves a minimum hold, and a quorum's renewals restore what they miss.
            Revoking::ById => {
                self.locker.capabilities().has(Capability::Admin)
                    && acquisition.process != self.process
                    && acquisition.options.min_hold.is_zero()
            }
        };
        is_suitable.then_some(lease)
    }

    /// Returns whether a lease has ended.
    async fn end_leases(
        &self,
        key: &str,
        lease: Option<KnownLease>,
        how: Revoking,
    ) -> Result<bool> {
        Ok(match lease {
            Some(lease) if how == Revoking::ById => {
                self.node.backend().release(&LockKey::new(key)?, lease.id).await?
                    == Release::Released
            }
            Some(lease) => self.locker.revoke_lease(key, lease.token).await?.leases > 0,
            None => self.locker.revoke(key).await?.leases > 0,
        })
    }
}
