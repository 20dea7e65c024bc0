//! Moving a lease to another holder.

use leasehold::{
    Timestamp,
    backend::{Resume, ResumeRequest},
};

use super::{Refusal, State, acquire::IdStatus, lease::Claim};

impl State {
    /// Replaces a live exclusive lease with a new one, like
    /// [`HandoverBackend::resume`](leasehold::backend::HandoverBackend::resume).
    ///
    /// No waiter is granted the key, but [`next_wake`](Self::next_wake) may change.
    ///
    /// # Errors
    /// Returns [`Refusal::IdReused`] if the new id was released or cancelled, is queued, or holds a
    /// shared lease.
    pub fn take_over(
        &mut self,
        now: Timestamp,
        request: &ResumeRequest,
    ) -> Result<Resume, Refusal> {
        let from = request.from();
        let to = request.to();

        match self.look_up_id(now, to)? {
            IdStatus::Live(grant) => Ok(Resume::Granted(self.refresh(now, to).unwrap_or(grant))),
            IdStatus::Released | IdStatus::Queued => Err(Refusal::IdReused),
            IdStatus::New => {
                let old = self.leases.find_held(now, from);
                if !old.is_some_and(|lease| lease.claim.mode.is_exclusive()) {
                    return Ok(Resume::Lost);
                }

                self.leases.remove(now, from);
                self.tombstones.bury(now, from);
                Ok(Resume::Granted(self.grant(now, Claim::of(to))))
            }
        }
    }
}
