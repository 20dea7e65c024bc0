//! Tracks the background work of a run: its jobs and elections. The length of a run is measured in
//! TTLs, but a job's period can be far longer, so runs with jobs are extended.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use leasehold::{__internal::Mutex, Error, ErrorKind, LockKey};

/// How many periods a request may take before its client counts as stuck.
const PERIODS_PER_REQUEST: u32 = 5;

/// By how many periods the fault phase is extended, if `prolongs_faults` is set.
const PERIODS_WITH_FAULTS: u32 = 2;

/// A longer period adds no time, because a client that hangs would take minutes to simulate.
const MAX_PERIOD: Duration = Duration::from_hours(24);

/// The jobs and elections that a run has seen, by name.
#[derive(Debug)]
pub(crate) struct Jobs {
    prolongs_faults: bool,
    by_name: Mutex<BTreeMap<LockKey, JobNote>>,
    attempts: Mutex<JobAttempts>,
    elections: Mutex<BTreeSet<LockKey>>,
}

/// Which jobs were rejected as `Invalid`, which have called their work, and which succeeded.
#[derive(Clone, Debug, Default)]
pub(crate) struct JobAttempts {
    /// The error of each job. The key is `None` if the name itself is invalid.
    rejected: BTreeMap<Option<LockKey>, String>,
    ran: BTreeSet<LockKey>,
    succeeded: BTreeSet<LockKey>,
}

impl JobAttempts {
    pub(crate) fn merge(&mut self, other: Self) {
        self.rejected.extend(other.rejected);
        self.ran.extend(other.ran);
        self.succeeded.extend(other.succeeded);
    }

    pub(crate) fn has_run(&self, job: &LockKey) -> bool {
        self.ran.contains(job)
    }

    pub(crate) fn has_succeeded(&self, job: &LockKey) -> bool {
        self.succeeded.contains(job)
    }

    /// The jobs that were rejected and never ran, with their errors.
    pub(crate) fn only_rejected(&self) -> BTreeMap<Option<&LockKey>, &str> {
        let rejected = self.rejected.iter().map(|(job, error)| (job.as_ref(), error.as_str()));
        rejected.filter(|(job, _)| job.is_none_or(|job| !self.ran.contains(job))).collect()
    }
}

/// The schedule of a job, and how much of it the run covered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JobNote {
    pub(crate) period: Duration,
    /// The time between two starts, which a calendar can make longer than the period.
    pub(crate) interval: Duration,
    /// Whether it follows its calendar, unlike a job that is only run with `once`.
    pub(crate) is_scheduled: bool,
    /// Whether one process has taken part in two periods.
    pub(crate) has_repeated: bool,
}

impl JobNote {
    pub(crate) const fn merge(&mut self, other: Self) {
        self.is_scheduled |= other.is_scheduled;
        self.has_repeated |= other.has_repeated;
    }
}

impl Jobs {
    pub(crate) fn new(prolongs_faults: bool) -> Self {
        Self {
            prolongs_faults,
            by_name: Mutex::default(),
            attempts: Mutex::default(),
            elections: Mutex::default(),
        }
    }

    pub(crate) fn notes(&self) -> BTreeMap<LockKey, JobNote> {
        self.by_name.lock().clone()
    }

    pub(crate) fn attempts(&self) -> JobAttempts {
        self.attempts.lock().clone()
    }

    pub(crate) fn is_job(&self, key: &LockKey) -> bool {
        self.by_name.lock().contains_key(key)
    }

    pub(crate) fn is_election(&self, key: &LockKey) -> bool {
        self.elections.lock().contains(key)
    }

    /// Records a job's schedule, and whether a process has now taken part in its second period.
    pub(super) fn note_period(&self, job: &LockKey, note: JobNote) {
        self.by_name.lock().entry(job.clone()).or_insert(note).merge(note);
    }

    pub(super) fn note_work(&self, job: &LockKey) {
        self.attempts.lock().ran.insert(job.clone());
    }

    pub(super) fn note_success(&self, job: &LockKey) {
        self.attempts.lock().succeeded.insert(job.clone());
    }

    pub(super) fn note_election(&self, key: &LockKey) {
        self.elections.lock().insert(key.clone());
    }

    pub(super) fn note_error(&self, job: Option<&LockKey>, error: &Error) {
        if error.kind() == ErrorKind::Invalid {
            self.attempts.lock().rejected.insert(job.cloned(), error.to_string());
        }
    }

    /// How much longer than usual the fault phase lasts.
    pub(in crate::harness::sim) fn extra_time_for_faults(&self) -> Duration {
        if self.prolongs_faults {
            self.longest_period() * PERIODS_WITH_FAULTS
        } else {
            Duration::ZERO
        }
    }

    /// How long a request may take, whatever the usual length of a run.
    pub(in crate::harness::sim) fn time_for_a_request(&self) -> Duration {
        self.longest_period() * PERIODS_PER_REQUEST
    }

    fn longest_period(&self) -> Duration {
        let by_name = self.by_name.lock();
        let periods = by_name.values().map(|job| job.interval);
        periods.filter(|period| *period <= MAX_PERIOD).max().unwrap_or_default()
    }
}
