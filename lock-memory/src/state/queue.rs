//! The FIFO wait queue of a key.

use std::collections::BTreeMap;

use leasehold::{LeaseId, Timestamp};

use super::lease::Claim;

/// A request in the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Waiter {
    pub(super) claim: Claim,
    pub(super) since: Timestamp,
    /// After this instant the request is granted nothing, even if it is still in the queue.
    pub(super) deadline: Timestamp,
}

impl Waiter {
    pub(super) fn is_waiting(&self, now: Timestamp) -> bool {
        now <= self.deadline
    }
}

/// The queue of a key. Most keys never have a waiter, so it is allocated for the first one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Queue(Option<Box<Line>>);

/// Waiters by their place, and the place of each id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Line {
    waiters: BTreeMap<u64, Waiter>,
    positions: BTreeMap<LeaseId, u64>,
    next_position: u64,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.line().is_none_or(|line| line.waiters.is_empty())
    }

    /// The waiters whose deadline has not passed, in order.
    pub(super) fn waiting(&self, now: Timestamp) -> impl Iterator<Item = &Waiter> {
        let waiters = self.line().into_iter().flat_map(|line| line.waiters.values());
        waiters.filter(move |waiter| waiter.is_waiting(now))
    }

    /// The first waiter, even if its deadline has passed.
    pub(super) fn first(&self) -> Option<&Waiter> {
        self.line()?.waiters.values().next()
    }

    pub(super) fn pop(&mut self) -> Option<Waiter> {
        let line = self.0.as_mut()?;
        let (_position, waiter) = line.waiters.pop_first()?;
        line.positions.remove(&waiter.claim.id);
        Some(waiter)
    }

    pub(super) fn find(&self, id: LeaseId) -> Option<&Waiter> {
        let line = self.line()?;
        line.positions.get(&id).and_then(|position| line.waiters.get(position))
    }

    pub(super) fn push(&mut self, waiter: Waiter) {
        let line = self.0.get_or_insert_default();
        line.positions.insert(waiter.claim.id, line.next_position);
        line.waiters.insert(line.next_position, waiter);
        line.next_position += 1;
    }

    /// Removes the id from the queue. Returns whether it was there.
    pub(super) fn remove(&mut self, id: LeaseId) -> bool {
        let Some(line) = self.0.as_mut() else {
            return false;
        };
        line.positions.remove(&id).and_then(|position| line.waiters.remove(&position)).is_some()
    }

    fn line(&self) -> Option<&Line> {
        self.0.as_deref()
    }
}
