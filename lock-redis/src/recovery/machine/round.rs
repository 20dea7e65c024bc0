//! One piece of work at a server, on one connection.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use leasehold::{Error, Holder, LeaseId, Timestamp};

use super::{
    io::{Action, Notice},
    step::{Call, ForAbsent, Need, Reason, Step},
};
use crate::recovery::leases::Claim;

/// The steps that are left of a piece of work. It belongs to whoever waits for that work, and may
/// be dropped at any time. It comes in a box, since the future of each operation has room for one.
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// The number of the epoch that its connection is in.
    pub(crate) epoch: u64,
    /// The next one last.
    pub(super) steps: Vec<Step>,
    pub(super) has_turn: bool,
    /// What the last step wants of the driver.
    pub(super) action: Option<Action>,
    /// The calls without an answer, the earliest first.
    pub(super) calls: VecDeque<Call>,
    pub(crate) notices: Vec<Notice>,
    pub(super) attempt: Attempt,
    pub(crate) verdict: Verdict,
}

/// What an answer means for its operation, if the round for it has not failed.
#[derive(Debug, Default)]
pub(crate) enum Verdict {
    /// The caller gets it as it is.
    #[default]
    Counts,
    /// These leases are lost, though the server has them: it has missed them for a time.
    Lost(Vec<LeaseId>),
    /// The grace period goes on for so long at most, and waits for these processes among others.
    Closed(Duration, Vec<Holder>),
    /// The grace period that has refused the operation is over.
    Outdated,
}

/// The attempt of a round to reclaim for the absent.
#[derive(Debug, Default)]
pub(super) struct Attempt {
    /// While this lives, no other round makes one.
    pub(super) exclusion: Option<Arc<()>>,
    /// The claims of the current slice that the server could not store.
    pub(super) refused: Vec<Claim>,
    /// Whether a script of that slice has failed as a whole.
    pub(super) is_cut_off: bool,
    /// Why some leases were not reclaimed.
    pub(super) failure: Option<Error>,
}

impl Round {
    pub(super) fn of(steps: impl IntoIterator<Item = Step>) -> Box<Self> {
        let mut round = Box::<Self>::default();
        round.plan(steps);
        round
    }

    /// Prepares a connection to a server in the epoch with this id. It is not used before the
    /// server knows all leases of this process.
    pub(crate) fn connect(epoch_id: String) -> Box<Self> {
        Self::of([Step::Enter(epoch_id)])
    }

    /// The regular heartbeat, and all work that can wait for one.
    pub(crate) fn beat() -> Box<Self> {
        let for_absent = Step::ForAbsent(ForAbsent::Begin);
        Self::of([Step::RenewEntry, for_absent, Step::ReclaimReleases, Step::CopyAll])
    }

    /// Writes the manifest.
    pub(crate) fn publish() -> Box<Self> {
        Self::of([Step::Report(Reason::Update)])
    }

    /// Ends the epoch if the server was flushed before this instant.
    pub(crate) fn notice_flush(before: Timestamp) -> Box<Self> {
        Self::of([Step::ReportIf(Need::NoneSince(before))])
    }

    /// Puts these steps before the rest.
    pub(super) fn plan(&mut self, steps: impl IntoIterator<Item = Step>) {
        let rest = self.steps.len();
        self.steps.extend(steps);
        self.steps[rest..].reverse();
    }
}
