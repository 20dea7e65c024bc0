//! The periodic jobs of the workload, and the records that their hosts add to the log.

use std::time::Duration;

use leasehold::Lease;

use crate::client_log::{Process, Time};

pub(crate) const PERIOD: Duration = Duration::from_secs(8);
pub(crate) const TTL: Duration = Duration::from_secs(5);
/// How long a host may take to begin a run that is due.
pub(crate) const START_DEADLINE: Duration = Duration::from_secs(1);

/// The jobs that every host runs.
pub(crate) const JOBS: [JobKind; 4] = [
    JobKind { name: "run", has_loop: true, until_done: false },
    JobKind { name: "run-until-done", has_loop: true, until_done: true },
    JobKind { name: "once", has_loop: false, until_done: false },
    JobKind { name: "once-until-done", has_loop: false, until_done: true },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct JobKind {
    pub(crate) name: &'static str,
    /// Whether the hosts call `Job::run` rather than `Job::once`.
    pub(crate) has_loop: bool,
    pub(crate) until_done: bool,
}

/// How a job's schedule is configured. Periods always start one [`PERIOD`] apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Calendar {
    Regular,
    Offset,
    Function,
}

impl Calendar {
    /// How many seconds after a multiple of the period each start is.
    pub(crate) const fn offset(self) -> u64 {
        if matches!(self, Self::Regular) { 0 } else { 3 }
    }
}

/// One period of one job. Periods are numbered consecutively.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) job: JobKind,
    pub(crate) number: u64,
}

impl Period {
    /// The period whose mark has this key.
    pub(crate) fn of_mark(key: &str) -> Option<Self> {
        let (name, id) = key.split_once(':')?;
        let job = JOBS.into_iter().find(|job| job.name == name)?;
        let id: u64 = id.parse().ok()?;
        Some(Self { job, number: if job.has_loop { id / PERIOD.as_secs() } else { id } })
    }
}

/// One execution of a job's body.
#[derive(Debug)]
pub(crate) struct JobRun {
    pub(crate) period: Period,
    pub(crate) host: Process,
    pub(crate) began: Time,
    /// How long it takes unless it is stopped.
    pub(crate) length: Duration,
    /// The job's lease, until the run ends.
    pub(crate) lease: Option<Lease>,
    /// Whether another run of the same job had a valid lease when this one began.
    pub(crate) overlaps: bool,
    /// How long after the start of its period it began, on the clock of its host.
    pub(crate) delay: Duration,
    /// Whether it began before that start.
    pub(crate) is_early: bool,
    /// When it returned an error or panicked.
    pub(crate) failed: Option<Time>,
    pub(crate) succeeded: Option<Time>,
}

impl JobRun {
    /// The time from which this run counts for its period, so that no other run is needed.
    pub(crate) const fn settled(&self) -> Option<Time> {
        if self.period.job.until_done { self.succeeded } else { Some(self.began) }
    }
}

/// A call of `Job::once` that returned `DoneElsewhere`.
#[derive(Debug)]
pub(crate) struct SkippedRun {
    pub(crate) period: Period,
    pub(crate) host: Process,
    pub(crate) requested_at: Time,
    pub(crate) responded_at: Time,
}

/// A violation that the only host of a job has detected. Any fault from `since` to `at` excuses it.
#[derive(Debug)]
pub(crate) struct JobViolation {
    pub(crate) rule: &'static str,
    pub(crate) since: Time,
    pub(crate) at: Time,
}
