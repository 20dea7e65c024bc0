//! The default mode. The mark is set before the work, so a run that fails is not repeated.
//!
//! A host can fail between the two, or miss the response. The work therefore begins only once the
//! mark lasts, and a host recognizes its own mark by the label.

use std::{ops::ControlFlow, pin::pin, time::Duration};

use async_trait::async_trait;

use super::{
    Decision, Mode,
    slot::{Slot, unavailable},
};
use crate::{
    Backoff, Lease, Result,
    kind::job::{
        label::Event,
        mark::{Found, Mark, expect_stored, mark_is_held},
    },
    locker::unless,
    observe,
};

/// The backoff with which a waiting host polls for a mark to copy.
const PEEK_BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(200), Duration::from_secs(5));

/// What this host knows about the period's mark from its earlier tries.
#[derive(Default)]
pub(super) struct AtMostOnce {
    /// The label of a mark that this host may have set, although it has not begun the work.
    own_label: Option<String>,
    /// The label of a mark whose author had left the job's lock without confirming it.
    unconfirmed_label: Option<String>,
    /// Whether this host has copied the mark while it waited.
    has_copy: bool,
    /// Whether it has seen another host's lasting mark then, which the server may have lost since.
    has_seen_mark: bool,
}

#[async_trait]
impl Mode for AtMostOnce {
    /// Waits for a lasting mark and copies it, so that it survives if the working host and the
    /// server's data are lost together. Only the holder of the job's lock may create a mark.
    async fn while_queued(&mut self, slot: &Slot) {
        if !slot.mark.is_shared() {
            return;
        }

        let runtime = slot.job.locker.runtime();
        let mut tries = 0;
        while !self.has_copy {
            runtime.sleep(PEEK_BACKOFF.delay(tries, runtime.entropy())).await;
            tries = tries.saturating_add(1);

            if let Some(label) = slot.mark.peek().await {
                self.has_seen_mark |= self.own_label.is_none();
                self.has_copy = matches!(slot.set_mark(&label).await, Ok(Found::Nothing));
            }
        }
    }

    async fn decide(&mut self, slot: &mut Slot, lock: &Lease) -> Result<Decision> {
        let mut found = slot.check_mark().await?;
        if matches!(found, Found::Nothing) {
            if self.has_seen_mark {
                return Ok(Decision::Marked);
            }
            if let Some(cover) = slot.find_cover(Event::Begun).await? {
                return Ok(Decision::Covered(cover));
            }
            found = self.set_own_mark(slot, lock).await?;
        }

        match found {
            Found::Nothing => Ok(self.begin_work(lock)),
            // A mark's author begins only once the mark lasts. If the mark is abandoned before
            // that, a later try of this host gets the run.
            Found::Mark { label, is_lasting: false } => {
                self.unconfirmed_label = Some(label);
                Err(unavailable("the mark of the period is not confirmed yet"))
            }
            // An earlier try of this host has set the mark, and the response was lost. Its request
            // may still be abandoned, so the work relies on a confirmed copy.
            Found::Mark { label, .. } if self.is_own(&label) => {
                if slot.mark.is_shared() {
                    expect_stored(slot.set_mark(&label).await?)?;
                }
                Ok(self.begin_work(lock))
            }
            Found::Mark { label, .. } => {
                if self.unconfirmed_label.as_ref() == Some(&label) {
                    observe::job::may_be_skipped(&slot.job.name, &slot.id);
                }
                if !self.has_copy {
                    slot.copy_mark(&label).await;
                }
                Ok(Decision::Marked)
            }
            Found::Transient(held) => Err(mark_is_held().with_held(held)),
            Found::Foreign(held) => Ok(slot.mark_is_taken(held)),
        }
    }

    fn may_have_marked(&self) -> bool {
        self.own_label.is_some()
    }

    async fn is_done_elsewhere(&self, slot: &Slot) -> bool {
        slot.lasting_mark().await.is_some_and(|label| !self.is_own(&label))
    }

    fn report_done_elsewhere(&self, slot: &Slot) {
        observe::job::done_elsewhere(&slot.job.name, &slot.id);
        slot.progress.begun_elsewhere();
    }

    async fn store_success(&self, slot: &Slot, _lock: &Lease) {
        // Only the metrics of a host with another schedule depend on this entry.
        let _best_effort = slot.add_to_record(Event::Succeeded).await;
    }

    fn report_failure(&self, slot: &Slot, cause: &str) {
        observe::job::failed_for_good(&slot.job.name, &slot.id, cause);
    }

    async fn after_failure(&self, _slot: &Slot, _cause: &str, _retries: u32) -> ControlFlow<()> {
        ControlFlow::Break(())
    }
}

impl AtMostOnce {
    /// The run is recorded first, so that setting its mark is the last step before the work.
    async fn set_own_mark(&mut self, slot: &Slot, lock: &Lease) -> Result<Found> {
        if !slot.is_over() {
            unless(slot.job.stopped(), pin!(slot.add_to_record(Event::Begun))).await??;
        }
        slot.ensure_in_time()?;

        let label = self.own_label.get_or_insert_with(|| Mark::label(lock.token()));
        slot.set_mark(label).await
    }

    fn begin_work(&mut self, lock: &Lease) -> Decision {
        self.own_label = None;
        Decision::Work(lock.clone())
    }

    fn is_own(&self, label: &str) -> bool {
        self.own_label.as_deref() == Some(label)
    }
}
