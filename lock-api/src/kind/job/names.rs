//! Warns if one locker runs two schedules under one name. They share their marks, so only one of
//! them runs when their starts coincide.

use std::{collections::BTreeMap, mem::ManuallyDrop, sync::Arc};

use super::settings::Settings;
use crate::{LockKey, mutex::Mutex, observe};

/// The names under which a locker and its clones are running job loops.
#[derive(Debug, Default)]
pub(crate) struct JobNames(ManuallyDrop<Mutex<BTreeMap<LockKey, Loops>>>);

impl Drop for JobNames {
    /// An automatic drop of the map would be compiled in each crate that drops a locker, which
    /// `./test generated_code` limits. The empty map that replaces it owns no memory.
    fn drop(&mut self) {
        *self.0 = Mutex::default();
    }
}

#[derive(Debug, Default)]
struct Loops {
    jobs: Vec<Arc<Settings>>,
    has_warned: bool,
}

/// Keeps a loop in its locker's [`JobNames`] until it is dropped.
pub(super) struct Registration(Arc<Settings>);

impl Registration {
    pub(super) fn new(job: &Settings) -> Self {
        let registration = Self(Arc::new(job.clone()));

        let mut names = job.locker.job_names().0.lock();
        let loops = names.entry(job.name.clone()).or_default();
        let should_warn = !loops.has_warned && loops.jobs.iter().any(|other| conflict(job, other));
        loops.has_warned |= should_warn;
        loops.jobs.push(Arc::clone(&registration.0));
        drop(names);

        if should_warn {
            observe::job::name_shared(&job.name);
        }
        registration
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut names = self.0.locker.job_names().0.lock();
        let Some(loops) = names.get_mut(&self.0.name) else { return };
        loops.jobs.retain(|job| !Arc::ptr_eq(job, &self.0));
        if loops.jobs.is_empty() {
            names.remove(&self.0.name);
        }
    }
}

/// A stopped loop begins no further period, and the starts of a calendar can't be compared.
fn conflict(one: &Settings, other: &Settings) -> bool {
    let offsets_differ = one.offset().zip(other.offset()).is_some_and(|(one, other)| one != other);
    (one.period != other.period || offsets_differ) && !one.is_stopped() && !other.is_stopped()
}
