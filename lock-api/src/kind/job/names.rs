//! Rejects a second job under a name that a locker is already running. The two would share their
//! marks, and so take each other's runs.

use std::{
    any::type_name, collections::BTreeMap, mem::ManuallyDrop, panic::Location, sync::Arc,
    time::Duration,
};

use tokio_util::sync::CancellationToken;

use super::settings::Settings;
use crate::{Error, LockKey, Result, locker::unless, mutex::Mutex, time};

/// How long a loop waits for the one that it may be replacing. An aborted task is dropped only
/// when its executor gets to it.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The names under which a locker and its clones are running job loops.
#[derive(Debug, Default)]
pub(crate) struct JobNames(ManuallyDrop<Mutex<BTreeMap<LockKey, Vec<Arc<Loop>>>>>);

impl Drop for JobNames {
    /// An automatic drop of the map would be compiled in each crate that drops a locker, which
    /// `./test generated_code` limits. The empty map that replaces it owns no memory.
    fn drop(&mut self) {
        *self.0 = Mutex::default();
    }
}

/// Identifies a job's work, since closures can't be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    call_site: &'static Location<'static>,
    /// Tells most of the jobs apart that a generic helper starts from one call site.
    work_type: &'static str,
}

impl Origin {
    #[track_caller]
    pub(super) fn of<F>() -> Self {
        Self { call_site: Location::caller(), work_type: type_name::<F>() }
    }
}

#[derive(Debug)]
struct Loop {
    job: Settings,
    origin: Origin,
    ended: CancellationToken,
}

impl Loop {
    /// Calendars are functions, so two schedules are compared by their current period.
    fn is_same_job(&self, other: &Self) -> bool {
        let now = self.job.wall_time();
        self.origin == other.origin
            && self.job.period_from(now).ok() == other.job.period_from(now).ok()
    }

    /// Waits until this loop begins no further period, or fails if it keeps running.
    async fn wait_for_end(&self) -> Result<()> {
        let ending = unless(self.job.stopped(), Box::pin(self.ended.cancelled()));
        let clock = self.job.locker.runtime().clock();
        if time::timeout(clock, REPLACEMENT_TIMEOUT, ending).await.is_some() {
            return Ok(());
        }

        let rule = format!(
            "unique, but this locker already runs a job of this name with other work or another \
             schedule (started at {}). Rename one of them, or stop the other first",
            self.origin.call_site
        );
        Err(Error::invalid("name", &self.job.name, rule).with_key(&self.job.name))
    }
}

/// Keeps a loop in its locker's [`JobNames`] until it is dropped.
pub(super) struct Registration(Arc<Loop>);

impl Registration {
    /// Fails if another job has this name, and does not end soon.
    pub(super) async fn new(job: &Settings, origin: Origin) -> Result<Self> {
        let own = Arc::new(Loop { job: job.clone(), origin, ended: CancellationToken::new() });

        // The comparison calls the user's calendars, so it happens outside the mutex.
        let mut checked = Vec::new();
        while let Some(other) = Self::insert_or_find_unchecked(&own, &checked) {
            if !own.is_same_job(&other) {
                other.wait_for_end().await.inspect_err(|error| job.note_error(error))?;
            }
            checked.push(other);
        }
        Ok(Self(own))
    }

    /// Registers `own`, unless its name has a loop that is not among the `checked` ones.
    fn insert_or_find_unchecked(own: &Arc<Loop>, checked: &[Arc<Loop>]) -> Option<Arc<Loop>> {
        let mut names = own.job.locker.job_names().0.lock();
        let loops = names.entry(own.job.name.clone()).or_default();

        let is_checked = |other| checked.iter().any(|known| Arc::ptr_eq(known, other));
        let unchecked = loops.iter().find(|other| !is_checked(other)).cloned();
        if unchecked.is_none() {
            loops.push(Arc::clone(own));
        }
        unchecked
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let Loop { job, ended, .. } = &*self.0;
        ended.cancel();

        let mut names = job.locker.job_names().0.lock();
        let Some(loops) = names.get_mut(&job.name) else { return };
        loops.retain(|other| !Arc::ptr_eq(other, &self.0));
        if loops.is_empty() {
            names.remove(&job.name);
        }
    }
}
