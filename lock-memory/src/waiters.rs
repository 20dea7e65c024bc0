//! The tasks that wait for a key, and which of them to wake.

use std::{collections::BTreeMap, task::Waker};

use leasehold::{LeaseId, Timestamp, backend::Grant};

use crate::state::{State, WakeUp};

/// Wakers to call after the map's entry is unlocked. Calling or dropping a waker may drop a task,
/// and that locks the entry again.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct Wakers(pub(crate) Vec<Waker>);

impl Wakers {
    pub(crate) fn wake(self) {
        if !self.0.is_empty() {
            self.0.into_iter().for_each(Waker::wake);
        }
    }
}

/// The tasks that wait for one key. Most keys never have any, so the table is allocated for the
/// first task.
#[derive(Debug, Default)]
pub(crate) struct Waiters(Option<Box<Table>>);

/// The waiters of a key, one for each task. Two tasks may wait under the same lease id, and both
/// must be woken.
#[derive(Debug, Default)]
struct Table {
    waiters: BTreeMap<WaiterId, Waiter>,
    /// No waiter's alarm is later than this.
    latest_alarm: Timestamp,
}

/// The lease id that the task waits under, and a number that no other task has.
pub(crate) type WaiterId = (LeaseId, u64);

#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) waker: Waker,
    /// When the task's own timer wakes it.
    alarm: Timestamp,
    /// The lease that the task was granted. It is the task's result until its ttl is over, even if
    /// the lease was released or revoked before the task ran: the acquisition took place at the
    /// grant.
    granted: Option<Grant>,
    /// Another task with the same id has returned its result already. If this task is dropped, it
    /// must not release the lease.
    pub(crate) superseded: bool,
}

impl Waiter {
    /// Returns the waker with which the task sets its timer to this earlier alarm.
    fn advance_alarm(&mut self, alarm: Timestamp) -> Waker {
        self.alarm = alarm;
        self.waker.clone()
    }
}

impl Waiters {
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |table| table.waiters.len())
    }

    /// The tasks that wait under this id.
    pub(crate) fn of(&self, id: LeaseId) -> impl Iterator<Item = (&WaiterId, &Waiter)> {
        let table = self.0.iter();
        table.flat_map(move |table| table.waiters.range((id, 0)..=(id, u64::MAX)))
    }

    fn of_mut(&mut self, id: LeaseId) -> impl Iterator<Item = &mut Waiter> {
        let table = self.0.iter_mut();
        let waiters =
            table.flat_map(move |table| table.waiters.range_mut((id, 0)..=(id, u64::MAX)));
        waiters.map(|(_, waiter)| waiter)
    }

    /// Adds the task, or replaces its waker and alarm and returns the old waker.
    pub(crate) fn insert(
        &mut self,
        id: WaiterId,
        waker: &Waker,
        alarm: Timestamp,
    ) -> Option<Waker> {
        let table = self.0.get_or_insert_default();
        table.latest_alarm = table.latest_alarm.max(alarm);

        let waiter = Waiter { waker: waker.clone(), alarm, granted: None, superseded: false };
        table.waiters.insert(id, waiter).map(|before| before.waker)
    }

    pub(crate) fn remove(&mut self, id: WaiterId) -> Option<Waiter> {
        self.0.as_mut()?.waiters.remove(&id)
    }

    /// The lease that this task was granted, unless its ttl has passed.
    pub(crate) fn granted(&self, id: WaiterId, now: Timestamp) -> Option<Grant> {
        let granted = self.0.as_ref()?.waiters.get(&id)?.granted;
        granted.filter(|grant| now < grant.since + grant.ttl.get())
    }

    /// Gives the grant to the tasks that wait under this id and have none, and returns their
    /// wakers. A task keeps the grant even if the lease is released before the task runs.
    pub(crate) fn share(&mut self, id: LeaseId, grant: Grant) -> Vec<Waker> {
        let waiting = self.of_mut(id).filter(|waiter| waiter.granted.is_none());
        waiting
            .map(|waiter| {
                waiter.granted = Some(grant);
                waiter.waker.clone()
            })
            .collect()
    }

    /// Removes the tasks that wait under this id and were granted nothing, and returns their
    /// wakers. Marks the others as superseded.
    pub(crate) fn clear(&mut self, id: LeaseId) -> Vec<Waker> {
        self.of_mut(id).for_each(|waiter| waiter.superseded = true);

        let waiting = self.of(id).filter(|(_, waiter)| waiter.granted.is_none());
        let waiting: Vec<_> = waiting.map(|(&id, _)| id).collect();
        let removed = waiting.into_iter().filter_map(|id| self.remove(id));
        removed.map(|waiter| waiter.waker).collect()
    }

    /// Moves every alarm that is later than `next` to `next`, when the key may become free. Adds
    /// the wakers of those tasks to `wakers`.
    fn advance_alarms(&mut self, next: Timestamp, wakers: &mut Vec<Waker>) {
        let Some(table) = self.0.as_mut().filter(|table| next < table.latest_alarm) else {
            return;
        };

        table.latest_alarm = next;
        let sleeping = table.waiters.values_mut().filter(|waiter| next < waiter.alarm);
        wakers.extend(sleeping.map(|waiter| waiter.advance_alarm(next)));
    }

    /// The tasks to wake after an operation: those that it granted the key, and those that must set
    /// an earlier alarm.
    pub(crate) fn wakers(&mut self, state: &State, granted: &[WakeUp]) -> Wakers {
        if self.is_empty() {
            return Wakers::default();
        }

        let mut wakers = Wakers::default();
        for wake_up in granted {
            self.add_wakers_of(wake_up.id, &mut wakers);
            self.of_mut(wake_up.id).for_each(|waiter| waiter.granted = Some(wake_up.grant));
        }

        if let Some(next) = state.next_lease_end() {
            self.advance_alarms(next, &mut wakers.0);
        }

        // If all waiters watched the deadline of the first, each timeout would wake all of them.
        if let Some((id, unblocked)) = state.next_in_line() {
            let sleeping = self.of_mut(id).filter(|waiter| unblocked < waiter.alarm);
            wakers.0.extend(sleeping.map(|waiter| waiter.advance_alarm(unblocked)));
        }
        wakers
    }

    /// Adds the tasks that wait under this id.
    pub(crate) fn add_wakers_of(&self, id: LeaseId, wakers: &mut Wakers) {
        wakers.0.extend(self.of(id).map(|(_, waiter)| waiter.waker.clone()));
    }
}
