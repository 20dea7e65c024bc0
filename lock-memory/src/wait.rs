//! The future in which a task waits for a key.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll, Waker},
};

use leasehold::{
    Clock, Error, Result, Sleep, Timestamp,
    backend::{Acquire, AcquireRequest},
    observe,
};

use crate::{
    keys::{Entry, Keys},
    state::Turn,
    waiters::{WaiterId, Wakers},
};

/// Waits in the queue of one key. If it is dropped before it is ready, it gives up its place in the
/// queue, or the lease that it was just granted.
pub(crate) struct Wait<'a> {
    keys: &'a Keys,
    clock: &'a dyn Clock,
    request: &'a AcquireRequest,
    deadline: Timestamp,
    /// Set while the key has this task among its waiters.
    id: Option<WaiterId>,
    timer: Option<(Timestamp, Sleep)>,
}

/// How far the wait has come.
enum Progress {
    /// The wait is over, with this result.
    Done(Result<Acquire>),
    /// Unless the task is woken, nothing changes before this instant.
    Until(Timestamp),
}

impl<'a> Wait<'a> {
    pub(crate) fn new(
        keys: &'a Keys,
        clock: &'a dyn Clock,
        request: &'a AcquireRequest,
        deadline: Timestamp,
    ) -> Self {
        Self { keys, clock, request, deadline, id: None, timer: None }
    }

    /// Asks the key, and adds this task to its waiters if it has to wait.
    fn progress(&mut self, waker: &Waker) -> Progress {
        let request = self.request;
        let deadline = self.deadline;
        let is_first_poll = self.id.is_none();
        let id = self.id.take().unwrap_or_else(|| (request.id(), self.keys.waiter_number()));

        // These are reported, and the old waker is dropped, only after the entry is unlocked.
        let mut waiters_ahead = None;
        let mut handoff_time = None;
        let (progress, _old_waker) = self.keys.with(self.clock, request.key(), |entry, now| {
            let (turn, granted) = if is_first_poll {
                entry.state.acquire(now, request, deadline)
            } else if let Some(grant) = entry.waiters.granted(id, now) {
                handoff_time = Some(now.since(grant.since));
                (Ok(Turn::Granted(grant)), Vec::new())
            } else {
                entry.state.resume(now, request, deadline)
            };
            let mut wakers = entry.waiters.wakers(&entry.state, &granted);

            let outcome = match turn {
                Ok(Turn::Waiting) => {
                    waiters_ahead = is_first_poll.then_some(entry.waiters.len());
                    let is_next = entry.state.next_in_line().is_some_and(|(next, _)| next == id.0);
                    let alarm = if is_next {
                        entry.state.next_wake()
                    } else {
                        entry.state.next_lease_end()
                    };
                    let alarm = alarm.unwrap_or(deadline).min(deadline);
                    let old_waker = entry.waiters.insert(id, waker, alarm);
                    return ((Progress::Until(alarm), old_waker), wakers);
                }
                Ok(Turn::Granted(grant)) => Ok(Acquire::Granted(grant)),
                Ok(Turn::TimedOut(held)) => Ok(Acquire::TimedOut(held)),
                Err(refusal) => {
                    Err(Error::from(refusal).with_operation("acquire").with_key(request.key()))
                }
            };
            let old_waker = entry.remove(id);

            // Other tasks that wait under the same id share the grant, or have to ask again. A new
            // task that is refused for its terms does not disturb them.
            if let Ok(Acquire::Granted(grant)) = outcome
                && handoff_time.is_none()
            {
                wakers.0.extend(entry.waiters.share(request.id(), grant));
            }
            if outcome.is_ok() || !is_first_poll {
                wakers.0.extend(entry.waiters.clear(request.id()));
            }
            ((Progress::Done(outcome), old_waker), wakers)
        });

        if matches!(progress, Progress::Until(_)) {
            self.id = Some(id);
        }

        if let Some(count) = waiters_ahead {
            observe::backend::queued(count);
        }
        if let Some(time) = handoff_time {
            observe::backend::handed_over(time);
        }
        progress
    }
}

impl Entry {
    /// Removes a task from the waiters. Drop the returned waker only after the entry is unlocked.
    fn remove(&mut self, id: WaiterId) -> Option<Waker> {
        self.waiters.remove(id).map(|waiter| waiter.waker)
    }
}

impl Future for Wait<'_> {
    type Output = Result<Acquire>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        loop {
            let alarm = match this.progress(context.waker()) {
                Progress::Done(outcome) => return Poll::Ready(outcome),
                Progress::Until(alarm) => alarm,
            };

            let timer = match this.timer.take() {
                Some((at, timer)) if at == alarm => timer,
                _ => this.clock.sleep_until(alarm),
            };
            let (_, timer) = this.timer.insert((alarm, timer));
            if timer.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
            this.timer = None;
        }
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let Some(waiter) = self.id.take() else {
            return;
        };
        let (id, _) = waiter;

        let dropped_unlocked =
            self.keys.with_existing(self.clock, self.request.key(), |entry, now| {
                let removed = entry.waiters.remove(waiter);

                // Another task may still wait under the same id, or have returned the lease of this
                // id already. Then the id is not given up.
                let ours = removed.as_ref().is_some_and(|waiter| !waiter.superseded);
                if !ours || entry.waiters.of(id).next().is_some() {
                    return (removed, Wakers::default());
                }

                let granted = entry.state.leave(now, id);
                (removed, entry.waiters.wakers(&entry.state, &granted))
            });
        drop(dropped_unlocked);
    }
}
