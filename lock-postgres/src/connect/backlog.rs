//! The operations that wait for the connection, and which of them go next.

use std::collections::VecDeque;

use leasehold::{Error, LeaseId, Result, Timestamp};
use tokio::sync::oneshot;

use crate::{
    error::unexpected,
    protocol::{Answer, Op},
};

/// A batch is full with this many keys. Each takes one of the server's limited number of locks.
pub(crate) const BATCH: usize = 64;

/// Who goes first if not all fit into a batch. So no crowd of waiters costs a holder its lease.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Priority {
    Renewal,
    /// All else, also a waiter that was woken.
    Usual,
    /// Joining a queue, polling, and leaving it.
    Waiting,
}

pub(super) struct Job {
    pub(super) json: String,
    pub(super) ttl: Option<u64>,
    pub(super) came: Timestamp,
    pub(super) op: &'static str,
    pub(super) id: Option<LeaseId>,
    is_patient: bool,
    priority: Priority,
    keys: usize,
    caller: Option<oneshot::Sender<Result<Answer>>>,
}

impl Job {
    pub(super) fn new(
        priority: Priority,
        op: &Op<'_>,
        caller: Option<oneshot::Sender<Result<Answer>>>,
        now: Timestamp,
    ) -> Result<Self> {
        let json = serde_json::to_string(op).map_err(|error| unexpected(&error))?;
        let keys = op.page.as_ref().map_or(op.keys.len().max(1), |_| BATCH);
        let &Op { op, id, ttl, is_patient, .. } = op;
        Ok(Self { json, ttl, came: now, op, id, is_patient, priority, keys, caller })
    }

    fn is_wanted(&self) -> bool {
        self.caller.as_ref().is_none_or(|caller| !caller.is_closed())
    }

    /// Lets its caller go on without the answer, unless that is patient.
    pub(super) fn overdue(&mut self, error: &Error) {
        if let Some(caller) = self.caller.take_if(|_| !self.is_patient) {
            let _caller_may_be_gone = caller.send(Err(error.clone()));
        }
    }

    pub(super) fn answer(self, answer: Result<Answer>) {
        let _caller_may_be_gone = self.caller.map(|caller| caller.send(answer));
    }
}

#[derive(Default)]
pub(super) struct Backlog {
    /// One for each priority. A job has the number of its arrival.
    queues: [VecDeque<(u64, Job)>; 3],
    arrivals: u64,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.iter().all(VecDeque::is_empty)
    }

    /// Whether there are enough jobs for a whole batch.
    pub(super) fn fills_batch(&self) -> bool {
        self.queues.iter().map(VecDeque::len).sum::<usize>() >= BATCH
    }

    pub(super) fn push(&mut self, job: Job) {
        self.arrivals += 1;
        self.queues[job.priority as usize].push_back((self.arrivals, job));
    }

    /// Each priority gets a quarter of the batch, so that none starves, and the rest goes to the
    /// first. Within the batch, jobs are in the order of their arrival.
    pub(super) fn take_batch(&mut self) -> Vec<Job> {
        let (mut batch, mut keys) = (Vec::new(), 0);
        for share in [BATCH / 4, BATCH] {
            for priority in [Priority::Renewal, Priority::Usual, Priority::Waiting] {
                let most = if share < BATCH { keys + share } else { BATCH };
                while keys < most {
                    let Some((arrival, job)) = self.queues[priority as usize].pop_front() else {
                        break;
                    };
                    if job.is_wanted() {
                        keys += job.keys;
                        batch.push((arrival, job));
                    }
                }
            }
        }
        batch.sort_by_key(|(arrival, _)| *arrival);
        batch.into_iter().map(|(_, job)| job).collect()
    }

    /// Answers every job with this error.
    pub(super) fn fail(&mut self, error: &Error) {
        let jobs = self.queues.iter_mut().flat_map(|queue| queue.drain(..));
        jobs.for_each(|(_, job)| job.answer(Err(error.clone())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewals_go_first_and_every_priority_has_a_quarter() {
        let mut backlog = Backlog::default();
        for priority in [Priority::Waiting, Priority::Usual, Priority::Renewal] {
            for _ in 0..BATCH {
                backlog.push(
                    Job::new(priority, &Op::named("health"), None, Timestamp::ORIGIN).unwrap(),
                );
            }
        }
        let mut shares = || {
            let batch = backlog.take_batch();
            [0, 1, 2].map(|n| batch.iter().filter(|job| job.priority as usize == n).count())
        };
        assert_eq!([shares(), shares(), shares()], [[32, 16, 16], [32, 16, 16], [0, 32, 32]]);
    }
}
