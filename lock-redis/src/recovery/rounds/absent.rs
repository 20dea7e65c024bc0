//! The round that reclaims the leases of absent processes. `decisions/absent.rs` selects its steps.

use leasehold::Result;

use super::session::Session;
use crate::recovery::decisions::{
    Context,
    absent::{self, AbsentReclaim, AbsentReclaimStep},
};

impl Session<'_> {
    /// Reclaims the leases of the absent processes that the server has named, in slices.
    pub(super) async fn reclaim_for_absent(self) -> Result<()> {
        let Some(mut attempt) = self.with(AbsentReclaim::begin) else { return Ok(()) };
        let mut guard = self.lock_round().await?;
        let mut next = self.with(|cx| attempt.next_step(cx));

        loop {
            next = match next {
                AbsentReclaimStep::Done => break,
                AbsentReclaimStep::ReadManifests((request, names)) => {
                    let response = self.send(request).await?;
                    self.with(|cx| attempt.record_manifests(cx, names, &response))?
                }
                AbsentReclaimStep::ReclaimSlice(slice) => {
                    // A slice may take long, so other rounds get the lock meanwhile.
                    drop(guard);
                    let scripts = self.with(|cx| absent::scripts(cx, &slice));
                    let record = |_: &mut Context<'_>, claims, response| {
                        attempt.record_claims(claims, response)
                    };
                    let nothing_after = |_: &mut Context<'_>| ();
                    let result = self.reclaim(scripts, record, nothing_after).await;
                    guard = self.lock_round().await?;
                    self.with(|cx| attempt.record_slice(cx, result))
                }
                AbsentReclaimStep::ReportProgress(call) => {
                    self.heartbeat(&guard, call, |cx| attempt.next_step(cx)).await?
                }
            };
        }

        // End the attempt before the round lock is free. The round that gets the lock next may
        // learn of further absent processes, and must be able to begin its own attempt.
        drop(attempt);
        Ok(())
    }
}
