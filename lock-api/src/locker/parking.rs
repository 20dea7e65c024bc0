//! Keeps the futures of requests between their polls, so that a shutdown can drop them.
//!
//! A caller may keep a request and never poll it again, as after a `select!` on a signal. Only the
//! drop of its future gives up all that the request has: its place in a queue, a grant that nobody
//! has received with its minimum hold, and the first of several keys.

use std::{
    collections::HashMap,
    fmt, mem,
    pin::Pin,
    sync::MutexGuard,
    task::{Context, Poll, Waker},
};

use foldhash::fast::RandomState;
use futures::future::BoxFuture;

use crate::{mutex::Mutex, opaque::Opaque, per_process::PerProcess};

/// The pending futures with the output `T` that nobody polls at this moment.
///
/// No future is polled or dropped under the mutex, since that calls the backend.
pub(super) struct Parking<T>(Opaque<PerProcess<Mutex<State<T>>>>);

struct State<T> {
    /// A future that was first parked later has a greater number.
    parked: HashMap<u64, (BoxFuture<'static, T>, Waker), RandomState>,
    last_number: u64,
    is_closed: bool,
}

/// The caller's side of such a future. Its output is `None` if the future has to wait at or after
/// [`Parking::close`].
pub(super) struct Closable<T> {
    parking: Parking<T>,
    stage: Stage<T>,
    /// [`Parking::take`], for the drop. A direct call would be compiled in the user's crate.
    take: fn(&Parking<T>, u64) -> Option<BoxFuture<'static, T>>,
}

enum Stage<T> {
    New(BoxFuture<'static, T>),
    Parked(u64),
    Ended,
}

impl<T> State<T> {
    fn empty(is_closed: bool) -> Mutex<Self> {
        Mutex::new(Self { parked: HashMap::default(), last_number: 0, is_closed })
    }

    fn oldest_first(&self) -> Vec<u64> {
        let mut numbers: Vec<u64> = self.parked.keys().copied().collect();
        numbers.sort_unstable();
        numbers
    }
}

impl<T> Parking<T> {
    /// A forked child sees an inherited parking as closed and empty.
    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.0.get_or_replace(|| State::empty(true)).lock()
    }

    /// Makes `future` wait here whenever it is pending.
    pub(super) fn wrap(&self, future: BoxFuture<'static, T>) -> Closable<T> {
        Closable { parking: Self(self.0.clone()), stage: Stage::New(future), take: Self::take }
    }

    /// Wakes all callers, the oldest first. No parked future is polled again. A future that another
    /// thread is polling is dropped by that thread, at the end of the poll.
    pub(super) fn close(&self) {
        let callers: Vec<Waker> = {
            let mut state = self.state();
            state.is_closed = true;
            state.oldest_first().iter().map(|number| state.parked[number].1.clone()).collect()
        };
        callers.into_iter().for_each(Waker::wake);
    }

    /// Drops all futures, the oldest first.
    pub(super) fn clear(&self) {
        let parked: Vec<_> = {
            let mut state = self.state();
            state.oldest_first().iter().map(|number| state.parked.remove(number)).collect()
        };
        drop(parked);
    }

    /// Returns the future's number, which it keeps if it has one. `None` if this is closed.
    fn park(
        &self,
        number: Option<u64>,
        future: BoxFuture<'static, T>,
        caller: Waker,
    ) -> Option<u64> {
        let mut state = self.state();
        if state.is_closed {
            return None;
        }

        state.last_number += 1;
        let number = number.unwrap_or(state.last_number);
        state.parked.insert(number, (future, caller));
        Some(number)
    }

    /// Takes a future out. If this is closed, it drops the future and returns `None`.
    fn take(&self, number: u64) -> Option<BoxFuture<'static, T>> {
        let mut state = self.state();
        let (future, _caller) = state.parked.remove(&number)?;
        let is_open = !state.is_closed;
        drop(state);

        is_open.then_some(future)
    }
}

impl<T> Future for Closable<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let (number, future) = match mem::replace(&mut self.stage, Stage::Ended) {
            Stage::New(future) => (None, Some(future)),
            Stage::Parked(number) => (Some(number), self.parking.take(number)),
            Stage::Ended => panic!("a request for a lock was polled after its end"),
        };
        let Some(mut future) = future else { return Poll::Ready(None) };

        if let Poll::Ready(output) = future.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }

        let Some(number) = self.parking.park(number, future, context.waker().clone()) else {
            return Poll::Ready(None);
        };
        self.stage = Stage::Parked(number);
        Poll::Pending
    }
}

impl<T> Drop for Closable<T> {
    fn drop(&mut self) {
        if let Stage::Parked(number) = self.stage {
            drop((self.take)(&self.parking, number));
        }
    }
}

impl<T: 'static> Default for Parking<T> {
    fn default() -> Self {
        Self(Opaque::new(PerProcess::new(State::empty(false))))
    }
}

impl<T> fmt::Debug for Parking<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parking").finish_non_exhaustive()
    }
}
