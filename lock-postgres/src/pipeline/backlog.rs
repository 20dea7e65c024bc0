//! The priority queue of unsent operations, from which batches are built.
//!
//! [`Backlog::take`] fills each batch from all three priorities. An operation whose key was busy is
//! *postponed* for a moment. Four times a second at most, a *triage* drops the operations whose
//! callers have gone, and under overload moves the newest requests ahead of older ones.

use std::{cmp::Reverse, collections::VecDeque, time::Duration};

use leasehold::{Error, Timestamp};

use super::submission::{MAX_BATCH_KEYS, Priority, Submission};

/// The delay before retrying an operation on a locked key, so that it does not stall every batch.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How often the whole backlog is read at most. A caller who gives up after waiting longer than
/// this for its turn is a sign of overload.
const TRIAGE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Backlog {
    /// One for each priority.
    queues: [VecDeque<Submission>; 3],
    postponed: Vec<Submission>,
    /// When the postponed submissions go back into the queues.
    postponement_end: Option<Timestamp>,
    arrivals: u64,
    next_triage: Timestamp,
    /// Whether there was a sign of overload since the last triage.
    is_overloaded: bool,
}

impl Backlog {
    /// When the next submission is due: in the past if one is ready, and never if there is none.
    pub(super) fn next_due(&self) -> Timestamp {
        match self.len() {
            0 => self.postponement_end.unwrap_or(Timestamp::MAX),
            _ => Timestamp::ORIGIN,
        }
    }

    /// Whether there are enough submissions for a whole batch.
    pub(super) fn fills_batch(&self) -> bool {
        self.len() >= MAX_BATCH_KEYS
    }

    /// How many renewals wait for their turn.
    pub(super) fn renewals(&self) -> usize {
        self.queues[Priority::Renewal as usize].len()
    }

    fn len(&self) -> usize {
        self.queues.iter().map(VecDeque::len).sum()
    }

    pub(super) fn push(&mut self, mut submission: Submission) {
        self.arrivals += 1;
        submission.number = self.arrivals;
        self.queues[submission.priority as usize].push_back(submission);
    }

    /// Takes back submissions for which the server had no time. They are the next to go.
    pub(super) fn put_back(&mut self, submissions: impl DoubleEndedIterator<Item = Submission>) {
        for submission in submissions.rev() {
            self.queues[submission.priority as usize].push_front(submission);
        }
    }

    /// Takes back a submission whose key was busy.
    pub(super) fn postpone(&mut self, submission: Submission, now: Timestamp) {
        self.postponement_end.get_or_insert(now + BUSY_RETRY_DELAY);
        self.postponed.push(submission);
    }

    /// The submissions for one round trip, in at most so many batches.
    pub(super) fn take(&mut self, batches: usize, now: Timestamp) -> Vec<Vec<Submission>> {
        if self.postponement_end.take_if(|end| *end <= now).is_some() {
            for submission in self.postponed.drain(..) {
                self.queues[submission.priority as usize].push_back(submission);
            }
        }

        if now >= self.next_triage {
            self.next_triage = now + TRIAGE_INTERVAL;
            self.triage(batches * MAX_BATCH_KEYS, now);
        }

        (0..batches).map(|_| self.take_batch(now)).take_while(|batch| !batch.is_empty()).collect()
    }

    /// Drops what nobody waits for. Under overload, the callers of the oldest requests would be
    /// gone before their responses came, so the newest requests go first then.
    fn triage(&mut self, capacity: usize, now: Timestamp) {
        for queue in &mut self.queues {
            queue.retain(|submission| {
                keep_or_note_overload(submission, now, &mut self.is_overloaded)
            });
        }

        if std::mem::take(&mut self.is_overloaded) && self.len() > capacity {
            for queue in &mut self.queues {
                // All other operations keep their order, ahead of the new requests.
                let rank = |submission: &Submission| {
                    submission.is_new_request.then_some(Reverse(submission.number))
                };
                queue.make_contiguous().sort_by_key(rank);
            }
        }
    }

    /// Fills a batch in two passes. Each priority first gets a quarter of it, so that none starves,
    /// and the rest is filled in order of priority. The batch is then sorted by arrival.
    fn take_batch(&mut self, now: Timestamp) -> Vec<Submission> {
        let mut batch = Vec::new();
        let mut keys = 0;
        for share in [MAX_BATCH_KEYS / 4, MAX_BATCH_KEYS] {
            for queue in &mut self.queues {
                let max_keys = if share < MAX_BATCH_KEYS { keys + share } else { MAX_BATCH_KEYS };
                while keys < max_keys
                    && let Some(submission) = queue.pop_front()
                {
                    if keep_or_note_overload(&submission, now, &mut self.is_overloaded) {
                        keys += submission.keys;
                        batch.push(submission);
                    }
                }
            }
        }

        batch.sort_by_key(|submission| submission.number);
        batch
    }

    /// Fails the submissions that arrived before this instant, unless their callers
    /// [keep waiting](Submission::overdue).
    pub(super) fn fail_overdue(
        &mut self,
        arrived_before: Timestamp,
        error: &Error,
        server_is_working: bool,
    ) {
        let queued = self.queues.iter_mut().flatten();
        for submission in queued.chain(&mut self.postponed) {
            if submission.arrived_at <= arrived_before {
                submission.overdue(error, server_is_working);
            }
        }
    }

    /// Fails every submission with this error.
    pub(super) fn fail(&mut self, error: &Error) {
        self.postponement_end = None;

        let queued = self.queues.iter_mut().flat_map(|queue| queue.drain(..));
        for submission in queued.chain(self.postponed.drain(..)) {
            submission.respond(Err(error.clone()));
        }
    }
}

/// Whether somebody still wants the submission. If its caller has waited long and then given up,
/// this sets `is_overloaded`.
fn keep_or_note_overload(
    submission: &Submission,
    now: Timestamp,
    is_overloaded: &mut bool,
) -> bool {
    let is_wanted = submission.is_wanted();
    *is_overloaded |= !is_wanted && now.since(submission.arrived_at) > TRIAGE_INTERVAL;
    is_wanted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Op;

    #[test]
    fn batch_prefers_renewals_and_reserves_a_quarter_per_priority() {
        let mut backlog = Backlog::default();
        for priority in [Priority::Waiting, Priority::Usual, Priority::Renewal] {
            for _ in 0..MAX_BATCH_KEYS {
                backlog.push(
                    Submission::new(priority, &Op::named("health"), None, Timestamp::ORIGIN)
                        .unwrap(),
                );
            }
        }

        let mut shares = || {
            let batch = backlog.take_batch(Timestamp::ORIGIN);
            [0, 1, 2].map(|priority| {
                batch.iter().filter(|submission| submission.priority as usize == priority).count()
            })
        };
        assert_eq!([shares(), shares(), shares()], [[32, 16, 16], [32, 16, 16], [0, 32, 32]]);
    }
}
