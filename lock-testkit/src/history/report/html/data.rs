//! The JSON that is embedded in the page. The scripts depend on these field names.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::durations::humanize_durations;
use super::leases::{KnownLease, LeaseBar, lease_bars};
use crate::history::{
    Call, FaultBand, History, Operation, Outcome, Report, Stamp, report::describe,
};

/// The index of an event, and its time in nanoseconds. It is a tuple to keep the JSON small.
type Moment = (usize, u64);

fn moment(stamp: Stamp) -> Moment {
    (stamp.index, stamp.at_ns)
}

/// An operation, with calls and outcomes as in the file format.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Op {
    pub(super) client: Arc<str>,
    pub(super) call: Call,
    pub(super) invoked: Moment,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) enqueued: Option<Moment>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) returned: Option<Moment>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) outcome: Option<Outcome>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) settled: Option<Moment>,
}

impl Op {
    fn of(op: &Operation) -> Self {
        Self {
            client: Arc::clone(&op.client),
            call: op.call.clone(),
            invoked: moment(op.invoked),
            enqueued: op.enqueued.map(moment),
            returned: op.returned_at().map(moment),
            outcome: op.outcome().cloned(),
            settled: op.settled.map(moment),
        }
    }
}

/// An operation of the core, with its description.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CoreOp {
    pub(super) op: usize,
    pub(super) words: String,
}

/// The operation at which the check failed, and when it returned.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Impasse {
    pub(super) op: usize,
    pub(super) at_ns: u64,
}

/// Everything that the scripts of the page read.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Data {
    /// The verdict: `ok`, `violation` or `unknown`.
    pub(super) word: String,
    pub(super) core: Vec<CoreOp>,
    pub(super) impasse: Option<Impasse>,
    /// Whether the report's text has its own counts of operations and faults.
    pub(super) has_details: bool,
    pub(super) guarantee: Option<String>,
    pub(super) evidence: Option<String>,
    pub(super) slack: Option<String>,
    pub(super) seed: Option<String>,
    pub(super) command: Option<String>,
    pub(super) faults: Vec<FaultBand>,
    pub(super) ops: Vec<Op>,
    pub(super) leases: Vec<LeaseBar>,
}

impl Data {
    pub(super) fn of(
        history: &History,
        report: &Report,
        faults: &[FaultBand],
        known: &[KnownLease],
    ) -> Self {
        let core = report.core.iter().flat_map(|core| &core.operations);
        let core = core.filter_map(|id| history.get(*id));
        let slack = report.options.slack;
        let was_checked = report.core.is_some() || !report.has_details();

        Self {
            word: report.word.to_owned(),
            core: core
                .map(|op| CoreOp {
                    op: op.id.0,
                    words: humanize_durations(&describe::operation(op)),
                })
                .collect(),
            impasse: report
                .impasse
                .as_ref()
                .map(|impasse| Impasse { op: impasse.op.0, at_ns: impasse.at_ns }),
            has_details: report.has_details(),
            guarantee: report.guarantee.clone(),
            evidence: (!report.has_details()).then(|| report.evidence.to_string()),
            slack: was_checked.then(|| {
                format!(
                    "rate {} ppm, jitter {} ns, resolution {} ns",
                    slack.rate_ppm, slack.jitter_ns, slack.resolution_ns
                )
            }),
            seed: report.replay.seed.clone(),
            command: report.replay.command.clone(),
            faults: faults.to_vec(),
            ops: history.operations().iter().map(Op::of).collect(),
            leases: lease_bars(history, slack, known),
        }
    }
}
