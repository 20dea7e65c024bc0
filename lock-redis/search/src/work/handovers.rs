//! Leases that go from one program to the next.

use leasehold::{Error, Guard, Loss, Timestamp};

use super::{Program, entry::Entry};
use crate::{
    book::{Detached, Tenure},
    expectation::{Excuse, Surprise},
};

impl Program {
    /// Leaves a lease to its next holder. `got`: when this program got it, on its own clock.
    /// Returns whether that has worked.
    pub(super) async fn hand_over(&self, entry: &Entry<'_>, guard: Guard, got: Timestamp) -> bool {
        let tenure = entry.request;
        let Tenure { key, terms, .. } = self.book.open().tenures[tenure];
        let (lease, until) = (guard.lease().clone(), self.now() + terms.ttl);
        let was_lost = matches!(lease.loss(), Some(Loss::Revoked | Loss::Refused));
        let Ok(handover) = guard.detach().await else { return false };
        entry.expect(!was_lost, "a lost lease was handed over", Excuse::Nothing);
        entry.expect(!lease.is_valid(), "a guard has outlived its handover", Excuse::Nothing);
        let min_hold = terms.min_hold.saturating_sub(self.node.runtime().now().since(got));
        self.book.open().handovers.push(Detached { handover, tenure, key, min_hold, until });
        true
    }

    /// Checks the error of the first request that resumes a lease.
    pub(super) fn check_refusal(&self, entry: &Entry<'_>, detached: &Detached, error: &Error) {
        let (tenure, at) = (detached.tenure, self.now());
        // A try whose answer was lost may have resumed it, for its own ttl.
        let Tenure { requested_at, terms, .. } = self.book.open().tenures[entry.request];
        if error.is_lease_lost() && at < detached.until.min(requested_at + terms.ttl * 98 / 100) {
            let rule = "a handover was lost on its way";
            self.book.open().surprises.push(Surprise {
                rule,
                tenure,
                at,
                excuse: Excuse::LostData,
            });
        }
    }

    pub(super) async fn resume_again(&self, entry: &Entry<'_>, detached: Detached) {
        let ttl = self.book.open().tenures[entry.request].terms.ttl;
        let is_refused =
            self.locker.resume(detached.handover).ttl(ttl).fail_fast().acquire().await.is_err();
        entry.expect(is_refused, "a handover was resumed twice", Excuse::Servers);
    }
}
