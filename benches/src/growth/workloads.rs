//! The table of workloads.

use futures::future::LocalBoxFuture;
use leasehold::Locker;

use super::{checkers, locks, meter::Meter, queries};
use crate::Outcome;

pub(super) struct Workload {
    /// The feature, and what the size counts.
    pub(super) name: &'static str,
    pub(super) usual_size: usize,
    pub(super) run: Run,
}

/// Sets a workload up, and returns the cost that the meter has measured.
#[derive(Clone, Copy)]
pub(super) enum Run {
    /// Runs on each backend.
    Online(fn(&Locker, Meter) -> LocalBoxFuture<'_, Outcome<f64>>),
    /// Needs no backend.
    Offline(fn(Meter) -> Outcome<f64>),
}

macro_rules! online {
    ($name:literal, $usual_size:literal, $run:path) => {
        Workload {
            name: $name,
            usual_size: $usual_size,
            run: Run::Online(|locker, meter| Box::pin($run(locker, meter))),
        }
    };
}

const fn offline(
    name: &'static str,
    usual_size: usize,
    run: fn(Meter) -> Outcome<f64>,
) -> Workload {
    Workload { name, usual_size, run: Run::Offline(run) }
}

pub(super) const WORKLOADS: &[Workload] = &[
    online!("mutex: waiters that take turns", 5, locks::mutex_queue),
    online!("mutex: waiters that time out", 10, locks::mutex_timeouts),
    online!("mutex: dropped guards", 30, locks::dropped_guards),
    online!("read/write: readers that hold a key", 20, locks::readers),
    online!("read/write: waiters that take turns", 8, locks::read_write_queue),
    online!("read/write: waiters that time out", 10, locks::read_write_timeouts),
    online!("semaphore: permits that are held", 20, locks::permits),
    online!("semaphore: waiters that take turns", 8, locks::semaphore_queue),
    online!("lock_all: keys of a set", 6, locks::large_set),
    online!("lock_all: transfers with one account", 3, locks::transfers),
    online!("reentrant: keys of a scope", 20, locks::reentrant),
    online!("election: candidates", 3, locks::election),
    online!("job: replicas", 3, locks::job),
    online!("handover: detached leases", 10, locks::handovers),
    online!("is_locked, summary: readers and waiters, per call", 10, queries::summary),
    online!("inspect: readers and waiters", 10, queries::inspect),
    online!("list: keys", 100, queries::list),
    online!("revoke: readers", 10, queries::revoke),
    offline("lock checker: operations", 500, checkers::long_history),
    offline("lock checker: clients, per operation", 3, checkers::many_clients),
    offline("general checker: operations", 500, checkers::register),
    #[cfg(feature = "harness")]
    offline("shrinking: clients × requests", 9, super::shrinking::lost_update),
];
