//! The FIFO wait queue of a key.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::successors,
};

use leasehold::{LeaseId, Limit, Timestamp};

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
        #[cfg(test)]
        super::steps::count();
        now <= self.deadline
    }
}

/// The queue of a key. Most keys never have a waiter, so it is allocated for the first one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Queue(Option<Box<Line>>);

/// Waiters by their position, and indexes of the positions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Line {
    waiters: BTreeMap<u64, Waiter>,
    positions: BTreeMap<LeaseId, u64>,
    /// The waiters for a shared lease, by the permits that they ask for.
    by_permits: BTreeSet<(u32, u64)>,
    /// The waiters for a semaphore.
    limited: BTreeSet<u64>,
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

    /// The first waiter behind the head that asks for a shared lease and whose permits fit, even if
    /// its deadline has passed.
    pub(super) fn first_fitting(&self, fits: impl Fn(u32) -> bool) -> Option<&Waiter> {
        let line = self.line()?;
        let head = line.waiters.keys().next()?;
        let first_from = |start| line.by_permits.range(start..).find(|(_, at)| at != head);
        let first_of_each_size =
            successors(first_from((0, 0)), |&&(permits, _)| first_from((permits, u64::MAX)));
        let fitting = first_of_each_size.take_while(|&&(permits, _)| fits(permits));
        line.waiters.get(fitting.map(|(_, position)| position).min()?)
    }

    /// The limit of the waiters that have one, and whose deadline has not passed.
    pub(super) fn limit(&self, now: Timestamp) -> Option<Limit> {
        let line = self.line()?;
        let mut limited = line.limited.iter().map(|position| &line.waiters[position]);
        limited.find(|waiter| waiter.is_waiting(now))?.claim.finite_limit()
    }

    pub(super) fn pop(&mut self) -> Option<Waiter> {
        let line = self.0.as_mut()?;
        line.take(*line.waiters.first_key_value()?.0)
    }

    pub(super) fn find(&self, id: LeaseId) -> Option<&Waiter> {
        let line = self.line()?;
        line.positions.get(&id).and_then(|position| line.waiters.get(position))
    }

    pub(super) fn push(&mut self, waiter: Waiter) {
        let line = self.0.get_or_insert_default();
        let position = line.next_position;
        line.next_position += 1;

        line.positions.insert(waiter.claim.id, position);
        if !waiter.claim.mode.is_exclusive() {
            line.by_permits.insert((waiter.claim.permits, position));
        }
        if waiter.claim.finite_limit().is_some() {
            line.limited.insert(position);
        }
        line.waiters.insert(position, waiter);
    }

    /// Removes the id from the queue. Returns whether it was there.
    pub(super) fn remove(&mut self, id: LeaseId) -> bool {
        let Some(line) = self.0.as_mut() else {
            return false;
        };
        line.positions.get(&id).copied().and_then(|position| line.take(position)).is_some()
    }

    fn line(&self) -> Option<&Line> {
        self.0.as_deref()
    }
}

impl Line {
    fn take(&mut self, position: u64) -> Option<Waiter> {
        let waiter = self.waiters.remove(&position)?;
        self.positions.remove(&waiter.claim.id);
        self.by_permits.remove(&(waiter.claim.permits, position));
        self.limited.remove(&position);
        Some(waiter)
    }
}
