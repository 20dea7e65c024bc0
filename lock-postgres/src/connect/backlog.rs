//! The operations that wait for the connection, and which of them go next.

use std::{cmp::Reverse, collections::VecDeque, time::Duration};

use leasehold::{Error, Timestamp};

use super::{
    job::{BATCH, Job, Priority},
    parts::Parts,
};

/// For how long a job whose key was busy stays out of the batches, each of which would wait for it.
const POSTPONEMENT: Duration = Duration::from_millis(100);

/// How often the whole backlog is read at most. A caller who gives up after waiting longer than
/// this for its turn is a sign of overload.
const TRIAGE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Backlog {
    /// One for each priority.
    queues: [VecDeque<Job>; 3],
    pub(super) parts: Parts,
    postponed: Vec<Job>,
    /// When these go back into the queues.
    postponement_end: Option<Timestamp>,
    arrivals: u64,
    next_triage: Timestamp,
    /// Whether there was a sign of overload since the last triage.
    is_overloaded: bool,
}

impl Backlog {
    /// When there is a job to send, unless another one comes. That may be in the past.
    pub(super) fn next_due(&self) -> Timestamp {
        match self.len() {
            0 if self.parts.is_empty() => self.postponement_end.unwrap_or(Timestamp::MAX),
            _ => Timestamp::ORIGIN,
        }
    }

    /// Whether there are enough jobs for a whole batch.
    pub(super) fn fills_batch(&self) -> bool {
        self.len() >= BATCH
    }

    /// How many renewals wait for their turn.
    pub(super) fn renewals(&self) -> usize {
        self.queues[Priority::Renewal as usize].len()
    }

    fn len(&self) -> usize {
        self.queues.iter().map(VecDeque::len).sum()
    }

    pub(super) fn push(&mut self, mut job: Job) {
        self.arrivals += 1;
        job.number = self.arrivals;
        self.queues[job.priority as usize].push_back(job);
    }

    /// Takes back jobs for which the server had no time. They are the next to go.
    pub(super) fn put_back(&mut self, jobs: impl DoubleEndedIterator<Item = Job>) {
        jobs.rev().for_each(|job| self.queues[job.priority as usize].push_front(job));
    }

    /// Takes back a job whose key was busy.
    pub(super) fn postpone(&mut self, job: Job, now: Timestamp) {
        self.postponement_end.get_or_insert(now + POSTPONEMENT);
        self.postponed.push(job);
    }

    /// The jobs for one round trip, in at most so many batches.
    pub(super) fn take(&mut self, batches: usize, now: Timestamp) -> Vec<Vec<Job>> {
        if let Some(part) = self.parts.take() {
            return vec![part];
        }
        if self.postponement_end.take_if(|end| *end <= now).is_some() {
            for job in self.postponed.drain(..) {
                self.queues[job.priority as usize].push_back(job);
            }
        }
        if now >= self.next_triage {
            self.next_triage = now + TRIAGE_INTERVAL;
            self.triage(batches * BATCH, now);
        }
        (0..batches).map(|_| self.take_batch(now)).take_while(|batch| !batch.is_empty()).collect()
    }

    /// Drops what nobody waits for. Under overload, the callers of the oldest requests would be
    /// gone before their answers came, so the newest requests go first then.
    fn triage(&mut self, room: usize, now: Timestamp) {
        for queue in &mut self.queues {
            queue.retain(|job| is_kept(job, now, &mut self.is_overloaded));
        }
        if std::mem::take(&mut self.is_overloaded) && self.len() > room {
            for queue in &mut self.queues {
                let rank = |job: &Job| job.is_new_request.then_some(Reverse(job.number));
                queue.make_contiguous().sort_by_key(rank);
            }
        }
    }

    /// Each priority gets a quarter of the batch, so that none starves, and the rest goes to the
    /// first. Within the batch, jobs are in the order of their arrival.
    fn take_batch(&mut self, now: Timestamp) -> Vec<Job> {
        let mut batch = Vec::new();
        let mut keys = 0;
        for share in [BATCH / 4, BATCH] {
            for queue in &mut self.queues {
                let most = if share < BATCH { keys + share } else { BATCH };
                while keys < most
                    && let Some(job) = queue.pop_front()
                {
                    if is_kept(&job, now, &mut self.is_overloaded) {
                        keys += job.keys;
                        batch.push(job);
                    }
                }
            }
        }
        batch.sort_by_key(|job| job.number);
        batch
    }

    /// Fails the jobs that came before this instant, unless their callers [wait on](Job::overdue).
    pub(super) fn fail_overdue(
        &mut self,
        came_before: Timestamp,
        error: &Error,
        server_is_at_work: bool,
    ) {
        let jobs =
            self.queues.iter_mut().flatten().chain(&mut self.postponed).chain(self.parts.jobs());
        jobs.filter(|job| job.came <= came_before)
            .for_each(|job| job.overdue(error, server_is_at_work));
    }

    /// Answers every job with this error.
    pub(super) fn fail(&mut self, error: &Error) {
        self.postponement_end = None;
        let jobs = self.queues.iter_mut().flat_map(|queue| queue.drain(..));
        let jobs = jobs.chain(self.postponed.drain(..)).chain(self.parts.drain());
        jobs.for_each(|job| job.answer(Err(error.clone())));
    }
}

/// Whether somebody still wants the job. If not, this may be a sign of overload.
fn is_kept(job: &Job, now: Timestamp, is_overloaded: &mut bool) -> bool {
    let is_wanted = job.is_wanted();
    *is_overloaded |= !is_wanted && now.since(job.came) > TRIAGE_INTERVAL;
    is_wanted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Op;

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
            let batch = backlog.take_batch(Timestamp::ORIGIN);
            [0, 1, 2].map(|n| batch.iter().filter(|job| job.priority as usize == n).count())
        };
        assert_eq!([shares(), shares(), shares()], [[32, 16, 16], [32, 16, 16], [0, 32, 32]]);
    }
}
