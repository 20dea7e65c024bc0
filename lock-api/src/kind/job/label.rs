//! The labels of the leases that a job leaves on the server. `docs/internals/protocol.md` describes
//! their formats, which other releases read too. All instants are durations since the Unix epoch.

use std::time::Duration;

use super::date::{END_OF_DATES, format_utc};
use crate::{Holder, backend::AcquireRequest};

/// The label of a job's mark begins with this.
pub const MARK_LABEL: &str = "job-mark";
/// The label of the lease with which a host looks for a mark.
pub(super) const CHECK_LABEL: &str = "job-check";
/// The label of an entry in a job's [record](super::record) begins with this.
pub(super) const RECORD_LABEL: &str = "job-record";

/// How far a period has come, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    /// The period's run is about to begin.
    Begun,
    Succeeded,
}

impl Event {
    const ALL: [Self; 2] = [Self::Begun, Self::Succeeded];

    const fn name(self) -> &'static str {
        match self {
            Self::Begun => "begun",
            Self::Succeeded => "succeeded",
        }
    }
}

/// An entry in a job's record.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) event: Event,
    pub(super) start: Duration,
    pub(super) next_start: Duration,
    /// The first start of the run's *series*, in which each period has had one.
    pub(super) since: Duration,
}

impl Entry {
    pub(super) fn parse(label: &str) -> Option<Self> {
        let mut words = label.strip_prefix(RECORD_LABEL)?.split_whitespace();
        let name = words.next()?;
        let event = Event::ALL.into_iter().find(|event| event.name() == name)?;

        let mut instant = || words.next()?.parse().ok().map(Duration::from_secs);
        let start = instant().filter(|start| *start < END_OF_DATES)?;
        Some(Self { event, start, next_start: instant()?, since: instant()? })
    }

    pub(super) fn label(&self) -> String {
        let [start, next_start, since] =
            [self.start, self.next_start, self.since].map(|instant| instant.as_secs());
        format!("{RECORD_LABEL} {} {start} {next_start} {since}", self.event.name())
    }

    pub(super) const fn interval(&self) -> Duration {
        self.next_start.saturating_sub(self.start)
    }

    fn describe(&self) -> String {
        format!("run of {} {}", format_utc(self.start), self.event.name())
    }
}

/// Says in words what a job's mark or an entry of its record stands for: `job mark`,
/// `run of 2027-01-01T03:00:00Z succeeded`, or `job record` for an entry of an unknown format.
/// Returns `None` for any other holder. The result contains no text from the label.
///
/// A record has a lease for each entry, and the youngest lease has the latest entry.
#[must_use]
pub fn describe_job_label(holder: &Holder) -> Option<String> {
    match label_kind(holder)? {
        MARK_LABEL => Some("job mark".to_owned()),
        RECORD_LABEL => {
            let entry = Entry::parse(holder.label()?);
            Some(entry.map_or_else(|| "job record".to_owned(), |entry| entry.describe()))
        }
        _ => None,
    }
}

/// Whether a job has made this request, to set or check a mark or to add to its record.
#[must_use]
pub fn is_for_job_mark(request: &AcquireRequest) -> bool {
    is_job_mark(request.holder()) || label_kind(request.holder()) == Some(CHECK_LABEL)
}

/// Whether a job has left this holder's lease, to remember a run.
pub(crate) fn is_job_mark(holder: &Holder) -> bool {
    matches!(label_kind(holder), Some(MARK_LABEL | RECORD_LABEL))
}

fn label_kind(holder: &Holder) -> Option<&str> {
    holder.label()?.split(' ').next()
}
