//! Hands leases over between processes, with `detach` and `resume`.

use leasehold::{Error, Guard, Loss, Timestamp};

use super::{Worker, entry::LogEntry};
use crate::{
    client_log::{Acquisition, Detached},
    expectation::{Excuse, UnexpectedResponse},
};

impl Worker {
    /// Detaches a lease for its next holder, and returns whether that succeeded. `acquired_at` is
    /// on this client's clock.
    pub(super) async fn hand_over(
        &self,
        entry: &LogEntry<'_>,
        guard: Guard,
        acquired_at: Timestamp,
    ) -> bool {
        let acquisition = entry.request;
        let Acquisition { key, options, .. } = self.log.lock().acquisitions[acquisition];
        let lease = guard.lease().clone();
        let until = self.now() + options.ttl;
        let was_lost = matches!(lease.loss(), Some(Loss::Revoked | Loss::Refused));

        let Ok(handover) = guard.detach().await else { return false };
        entry.expect(!was_lost, "a lost lease was handed over", Excuse::Nothing);
        entry.expect(!lease.is_valid(), "a guard has outlived its handover", Excuse::Nothing);

        let min_hold =
            options.min_hold.saturating_sub(self.node.runtime().now().since(acquired_at));
        self.log.lock().handovers.push(Detached { handover, acquisition, key, min_hold, until });
        true
    }

    /// Checks the error of the first request that resumes a handover.
    pub(super) fn check_resume_error(
        &self,
        entry: &LogEntry<'_>,
        detached: &Detached,
        error: &Error,
    ) {
        let at = self.now();

        // An attempt whose response was lost may have resumed the lease, with its own TTL.
        let Acquisition { requested_at, options, .. } = self.log.lock().acquisitions[entry.request];
        if error.is_lease_lost() && at < detached.until.min(requested_at + options.ttl * 98 / 100) {
            self.log.lock().unexpected_responses.push(UnexpectedResponse {
                rule: "a handover was lost on its way",
                acquisition: detached.acquisition,
                at,
                excuse: Excuse::LostData,
            });
        }
    }

    /// Checks that a handover can't be resumed a second time.
    pub(super) async fn resume_again(&self, entry: &LogEntry<'_>, detached: Detached) {
        let ttl = self.log.lock().acquisitions[entry.request].options.ttl;
        let is_refused =
            self.locker.resume(detached.handover).ttl(ttl).fail_fast().acquire().await.is_err();
        entry.expect(is_refused, "a handover was resumed twice", Excuse::Servers);
    }
}
