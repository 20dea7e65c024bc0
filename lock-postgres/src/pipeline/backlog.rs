//! The priority queue of unsent operations, from which batches are built.
//!
//! [`Backlog::take`] fills each batch from all three priorities. An operation whose key was busy is
//! *postponed* for a moment.
//!
//! Operations whose callers have given up are dropped unsent. If such a caller had waited long, the
//! backend is *overloaded*, and serves the newest requests first. The callers of the oldest ones
//! would be gone before their responses came.

use std::{cmp::Reverse, collections::VecDeque, mem, time::Duration};

use leasehold::{Error, Timestamp};

use super::submission::{MAX_BATCH_KEYS, Priority, Submission};

/// The delay before retrying an operation on a locked key, so that it does not stall every batch.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The minimum time between two scans of the whole backlog.
const PRUNING_INTERVAL: Duration = Duration::from_millis(250);

/// A caller that gives up after waiting longer than this for its turn is a sign of overload.
const OVERLOAD_WAIT: Duration = Duration::from_millis(250);

/// The part of a batch that each priority can use first, so that none starves.
const RESERVED_KEYS: usize = MAX_BATCH_KEYS / 4;

#[derive(Default)]
pub(super) struct Backlog {
    /// Indexed by [`Priority`], from the highest to the lowest.
    queues: [VecDeque<Submission>; 3],
    postponed: Vec<Submission>,
    /// When the postponed submissions go back into the queues. `None` if there are none.
    postponed_until: Option<Timestamp>,
    last_sequence: u64,
    next_pruning: Timestamp,
    overload: OverloadDetector,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.queued() == 0 && self.postponed_until.is_none()
    }

    /// Whether any submission can be sent now.
    pub(super) fn has_due(&self, now: Timestamp) -> bool {
        self.queued() > 0 || self.postponed_until.is_some_and(|until| until <= now)
    }

    pub(super) const fn postponed_until(&self) -> Option<Timestamp> {
        self.postponed_until
    }

    /// Whether there are enough submissions for a whole batch.
    pub(super) fn fills_batch(&self) -> bool {
        self.queued() >= MAX_BATCH_KEYS
    }

    /// How many renewals wait for their turn.
    pub(super) fn renewals(&self) -> usize {
        self.queues[Priority::High as usize].len()
    }

    /// The number of submissions, without the postponed ones.
    fn queued(&self) -> usize {
        self.queues.iter().map(VecDeque::len).sum()
    }

    pub(super) fn push(&mut self, mut submission: Submission) {
        self.last_sequence += 1;
        submission.sequence = self.last_sequence;
        self.queues[submission.priority as usize].push_back(submission);
    }

    /// Takes back a submission for which the server had no time, as the next of its priority.
    pub(super) fn push_front(&mut self, submission: Submission) {
        self.queues[submission.priority as usize].push_front(submission);
    }

    /// Takes back a submission whose key was busy.
    pub(super) fn postpone(&mut self, submission: Submission, now: Timestamp) {
        self.postponed_until.get_or_insert(now + BUSY_RETRY_DELAY);
        self.postponed.push(submission);
    }

    /// Removes the batches for one round trip.
    pub(super) fn take(&mut self, max_batches: usize, now: Timestamp) -> Vec<Vec<Submission>> {
        if self.postponed_until.is_some_and(|until| until <= now) {
            self.postponed_until = None;
            for submission in self.postponed.drain(..) {
                self.queues[submission.priority as usize].push_back(submission);
            }
        }

        if now >= self.next_pruning {
            self.next_pruning = now + PRUNING_INTERVAL;
            self.drop_unwanted(now);

            let is_overloaded = mem::take(&mut self.overload.is_detected);
            if is_overloaded && self.queued() > max_batches * MAX_BATCH_KEYS {
                self.serve_newest_requests_first();
            }
        }

        let batches = (0..max_batches).map(|_| self.take_batch(now));
        batches.take_while(|batch| !batch.is_empty()).collect()
    }

    fn drop_unwanted(&mut self, now: Timestamp) {
        for queue in &mut self.queues {
            queue.retain(|submission| self.overload.check_wanted(submission, now));
        }
    }

    /// Reverses the order of the new requests. All other operations go ahead of them, in order.
    fn serve_newest_requests_first(&mut self) {
        for queue in &mut self.queues {
            // The sort is stable, and `None` comes before any `Some`.
            queue.make_contiguous().sort_by_key(|submission| {
                submission.is_new_request.then_some(Reverse(submission.sequence))
            });
        }
    }

    /// Gives each priority its reserved part of a batch, and fills the rest in order of priority.
    /// The batch is then sorted by arrival.
    fn take_batch(&mut self, now: Timestamp) -> Vec<Submission> {
        let mut batch = PartialBatch::default();
        for queue in &mut self.queues {
            batch.fill_from(queue, batch.weight + RESERVED_KEYS, &mut self.overload, now);
        }
        for queue in &mut self.queues {
            batch.fill_from(queue, MAX_BATCH_KEYS, &mut self.overload, now);
        }

        batch.submissions.sort_by_key(|submission| submission.sequence);
        batch.submissions
    }

    /// [Times out](Submission::time_out) the submissions that had arrived by the `cutoff`.
    pub(super) fn time_out_arrived_by(
        &mut self,
        cutoff: Timestamp,
        error: &Error,
        server_is_working: bool,
    ) {
        let queued = self.queues.iter_mut().flatten();
        for submission in queued.chain(&mut self.postponed) {
            if submission.arrived_at <= cutoff {
                submission.time_out(error, server_is_working);
            }
        }
    }

    /// Removes every submission, and gives its caller this error.
    pub(super) fn fail_all(&mut self, error: &Error) {
        self.postponed_until = None;

        let queued = self.queues.iter_mut().flat_map(|queue| queue.drain(..));
        for submission in queued.chain(self.postponed.drain(..)) {
            submission.respond(Err(error.clone()));
        }
    }
}

/// A batch that is being filled.
#[derive(Default)]
struct PartialBatch {
    submissions: Vec<Submission>,
    /// The sum of their weights, in keys.
    weight: usize,
}

impl PartialBatch {
    /// Moves wanted submissions from `queue` into the batch, until that has the `target_weight`.
    fn fill_from(
        &mut self,
        queue: &mut VecDeque<Submission>,
        target_weight: usize,
        overload: &mut OverloadDetector,
        now: Timestamp,
    ) {
        while self.weight < target_weight
            && let Some(submission) = queue.pop_front()
        {
            if overload.check_wanted(&submission, now) {
                self.weight += submission.weight;
                self.submissions.push(submission);
            }
        }
    }
}

#[derive(Default)]
struct OverloadDetector {
    /// Whether there was a sign of overload since the last pruning.
    is_detected: bool,
}

impl OverloadDetector {
    /// Returns whether the submission is still wanted, and notes if its caller has waited too long.
    fn check_wanted(&mut self, submission: &Submission, now: Timestamp) -> bool {
        let is_wanted = submission.is_wanted();
        if !is_wanted && now.since(submission.arrived_at) > OVERLOAD_WAIT {
            self.is_detected = true;
        }
        is_wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{Op, OpKind};

    /// Takes a batch, and counts its submissions of high, normal and low priority.
    fn take_and_count(backlog: &mut Backlog) -> [usize; 3] {
        let mut counts = [0; 3];
        for submission in backlog.take_batch(Timestamp::ORIGIN) {
            counts[submission.priority as usize] += 1;
        }
        counts
    }

    #[test]
    fn batch_prefers_renewals_and_reserves_a_quarter_per_priority() {
        let op = Op::new(OpKind::Health);
        let mut backlog = Backlog::default();
        for priority in [Priority::Low, Priority::Normal, Priority::High] {
            for _ in 0..MAX_BATCH_KEYS {
                backlog.push(Submission::new(priority, &op, None, Timestamp::ORIGIN).unwrap());
            }
        }

        assert_eq!(take_and_count(&mut backlog), [32, 16, 16]);
        assert_eq!(take_and_count(&mut backlog), [32, 16, 16]);
        assert_eq!(take_and_count(&mut backlog), [0, 32, 32]);
    }
}
