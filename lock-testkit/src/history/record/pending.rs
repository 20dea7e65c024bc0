//! A call in flight.

use leasehold::LeaseId;

use super::Recording;
use crate::history::{OpId, Outcome};

/// A call in flight. If this is dropped before the answer came, the recording notes the call as
/// dropped.
#[derive(Debug)]
pub(super) struct Pending<'a> {
    recording: &'a Recording,
    op: Option<OpId>,
    /// The lease id, if the call is a waiting acquire.
    waiting_id: Option<LeaseId>,
}

impl<'a> Pending<'a> {
    pub(super) const fn new(
        recording: &'a Recording,
        op: Option<OpId>,
        waiting_id: Option<LeaseId>,
    ) -> Self {
        Self { recording, op, waiting_id }
    }

    /// Records the answer.
    pub(super) fn answered(mut self, outcome: Outcome) {
        if let Some(op) = self.op.take() {
            self.recording.returned(op, self.waiting_id, outcome);
        }
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if let Some(op) = self.op.take() {
            self.recording.dropped(op, self.waiting_id);
        }
    }
}
