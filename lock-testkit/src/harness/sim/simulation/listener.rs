//! Passes on to a run what the lockers of a client process report.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use leasehold::{
    __internal::{Mutex, SimListener},
    Error, LeaseId, LockKey,
};

use super::jobs::JobNote;
use crate::harness::sim::world::World;

pub(super) struct ProcessListener {
    world: Arc<World>,
    /// For each job, the id of the first period that this process took part in.
    first_ids: Mutex<BTreeMap<LockKey, String>>,
}

impl ProcessListener {
    pub(super) fn new(world: Arc<World>) -> Self {
        Self { world, first_ids: Mutex::default() }
    }
}

impl SimListener for ProcessListener {
    fn note_period(&self, job: &LockKey, period: Duration, interval: Duration, id: Option<&str>) {
        let Some(jobs) = &self.world.settings.jobs else { return };
        let has_repeated = id.is_some_and(|id| {
            self.first_ids.lock().entry(job.clone()).or_insert_with(|| id.to_owned()) != id
        });
        jobs.note_period(
            job,
            JobNote { period, interval, is_scheduled: id.is_none(), has_repeated },
        );
    }

    fn note_work(&self, job: &LockKey) {
        if let Some(jobs) = &self.world.settings.jobs {
            jobs.note_work(job);
        }
    }

    fn note_success(&self, job: &LockKey) {
        if let Some(jobs) = &self.world.settings.jobs {
            jobs.note_success(job);
        }
    }

    fn note_error(&self, job: Option<&LockKey>, error: &Error) {
        if let Some(jobs) = &self.world.settings.jobs {
            jobs.note_error(job, error);
        }
    }

    fn note_election(&self, key: &LockKey) {
        if let Some(jobs) = &self.world.settings.jobs {
            jobs.note_election(key);
        }
    }

    fn note_parked(&self, id: LeaseId) {
        self.world.state().parked.insert(id);
    }
}
