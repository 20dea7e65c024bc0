//! The mode of [`Job::until_done`](crate::Job::until_done). The mark is set after the work has
//! succeeded, so any host retries a run that fails or is interrupted.

use std::{ops::ControlFlow, pin::pin, time::Duration};

use async_trait::async_trait;

use super::{Decision, Mode, REQUEST_BACKOFF, slot::Slot};
use crate::{
    Backoff, Lease, Result,
    kind::job::{
        label::Event,
        mark::{Found, Mark, mark_is_held},
    },
    locker::unless,
    observe,
};

/// The backoff for retrying failed work.
const WORK_BACKOFF: Backoff = Backoff::doubling(Duration::from_secs(1), Duration::from_secs(60));

pub(super) struct UntilDone;

#[async_trait]
impl Mode for UntilDone {
    /// There is no mark to copy while another host works.
    async fn while_queued(&mut self, _slot: &Slot) {}

    async fn decide(&mut self, slot: &mut Slot, lock: &Lease) -> Result<Decision> {
        match slot.check_mark().await? {
            Found::Nothing => {
                if let Some(cover) = slot.find_cover(Event::Succeeded).await? {
                    return Ok(Decision::Covered(cover));
                }

                // Without this entry, a restarted host would skip the period instead of retrying.
                if slot.has_substitute() && !slot.is_over() {
                    unless(slot.job.stopped(), pin!(slot.add_to_record(Event::Begun))).await??;
                }
                slot.ensure_in_time()?;
                Ok(Decision::Work(lock.clone()))
            }
            // Even a mark that does not last yet shows that the work has succeeded.
            Found::Mark { label, .. } => {
                slot.copy_mark(&label).await;
                Ok(Decision::Marked)
            }
            Found::Transient(held) => Err(mark_is_held().with_held(held)),
            Found::Foreign(held) => Ok(slot.mark_is_taken(held)),
        }
    }

    fn may_have_marked(&self) -> bool {
        false
    }

    async fn is_done_elsewhere(&self, slot: &Slot) -> bool {
        slot.lasting_mark().await.is_some()
    }

    fn report_done_elsewhere(&self, slot: &Slot) {
        observe::job::done_elsewhere(&slot.job.name, &slot.id);
        slot.progress.succeeded();
    }

    async fn store_success(&self, slot: &Slot, lock: &Lease) {
        let marked = mark_as_done(slot, lock).await;
        let recorded = slot.add_to_record(Event::Succeeded).await;
        if let Err(error) = marked.and(recorded) {
            observe::job::mark_not_stored(&slot.job.name, &slot.id, &error);
        }
    }

    fn report_failure(&self, slot: &Slot, cause: &str) {
        observe::job::failed(&slot.job.name, &slot.id, cause);
    }

    async fn after_failure(&self, slot: &Slot, cause: &str, retries: u32) -> ControlFlow<()> {
        // The lock is free during the pause, so another host can take the run over.
        slot.back_off(WORK_BACKOFF, retries).await;
        if !slot.is_over() {
            return ControlFlow::Continue(());
        }

        if self.is_done_elsewhere(slot).await {
            self.report_done_elsewhere(slot);
        } else {
            slot.report_missed(&cause);
        }
        ControlFlow::Break(())
    }
}

/// Sets the mark. It retries for a TTL, also during a shutdown, and then continues while the server
/// is unreachable and the period lasts.
async fn mark_as_done(slot: &Slot, lock: &Lease) -> Result<()> {
    let runtime = slot.job.locker.runtime();
    let first_ttl_end = runtime.now() + slot.job.locker.config().ttl().get();
    let label = Mark::label(lock.token());

    let mut tries = 0;
    loop {
        let error = match slot.set_mark(&label).await {
            Ok(Found::Nothing | Found::Mark { is_lasting: true, .. }) => return Ok(()),
            Ok(Found::Mark { .. }) => mark_is_held(),
            // The lock is kept meanwhile, so a foreign holder that wants it skips the period.
            Ok(Found::Transient(held) | Found::Foreign(held)) => mark_is_held().with_held(held),
            Err(error) if error.is_retryable_with_new_id() => error,
            Err(error) => return Err(error),
        };

        runtime.sleep(REQUEST_BACKOFF.delay(tries, runtime.entropy())).await;
        tries = tries.saturating_add(1);

        let is_within_first_ttl = lock.is_valid() && runtime.now() < first_ttl_end;
        if is_within_first_ttl {
            continue;
        }
        if error.is_contended() || slot.job.is_stopped() || slot.is_over() {
            return Err(error);
        }
    }
}
