//! Tracks the periodic jobs of a run. The length of a run is measured in TTLs, but a job's period
//! can be far longer, so runs with jobs are extended.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use leasehold::{
    __internal::{Mutex, PeriodListener},
    Error, ErrorKind, LockKey,
};

/// How many periods a request may take before its client counts as stuck.
const PERIODS_PER_REQUEST: u32 = 5;

/// By how many periods the fault phase is extended, if `prolongs_faults` is set.
const PERIODS_WITH_FAULTS: u32 = 2;

/// A longer period adds no time, because a client that hangs would take minutes to simulate.
const MAX_PERIOD: Duration = Duration::from_secs(86_400);

/// The jobs that a run has seen, by name.
#[derive(Debug)]
pub(crate) struct Jobs {
    prolongs_faults: bool,
    by_name: Mutex<BTreeMap<LockKey, JobNote>>,
    attempts: Mutex<JobAttempts>,
}

/// Which jobs were rejected as `Invalid`, and which have called their work.
#[derive(Clone, Debug, Default)]
pub(crate) struct JobAttempts {
    /// The error of each job. The key is `None` if the name itself is invalid.
    rejected: BTreeMap<Option<LockKey>, String>,
    ran: BTreeSet<LockKey>,
}

impl JobAttempts {
    pub(crate) fn merge(&mut self, other: Self) {
        self.rejected.extend(other.rejected);
        self.ran.extend(other.ran);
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
    /// Whether one process has taken part in two periods.
    pub(crate) has_repeated: bool,
}

impl Jobs {
    pub(crate) fn new(prolongs_faults: bool) -> Self {
        Self { prolongs_faults, by_name: Mutex::default(), attempts: Mutex::default() }
    }

    pub(crate) fn notes(&self) -> BTreeMap<LockKey, JobNote> {
        self.by_name.lock().clone()
    }

    pub(crate) fn attempts(&self) -> JobAttempts {
        self.attempts.lock().clone()
    }

    /// Creates the listener for a new client process.
    pub(in crate::harness::sim) fn listener(self: Arc<Self>) -> Arc<dyn PeriodListener> {
        Arc::new(ProcessListener { jobs: self, first_ids: Mutex::default() })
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

/// Receives the job events of one client process.
struct ProcessListener {
    jobs: Arc<Jobs>,
    /// For each job, the id of the first period that this process took part in.
    first_ids: Mutex<BTreeMap<LockKey, String>>,
}

impl PeriodListener for ProcessListener {
    fn note_period(&self, job: &LockKey, period: Duration, interval: Duration, id: Option<&str>) {
        let mut by_name = self.jobs.by_name.lock();
        let note =
            by_name.entry(job.clone()).or_insert(JobNote { period, interval, has_repeated: false });

        if let Some(id) = id {
            let mut first_ids = self.first_ids.lock();
            note.has_repeated |=
                first_ids.entry(job.clone()).or_insert_with(|| id.to_owned()) != id;
        }
    }

    fn note_work(&self, job: &LockKey) {
        self.jobs.attempts.lock().ran.insert(job.clone());
    }

    fn note_error(&self, job: Option<&LockKey>, error: &Error) {
        if error.kind() == ErrorKind::Invalid {
            self.jobs.attempts.lock().rejected.insert(job.cloned(), error.to_string());
        }
    }
}
