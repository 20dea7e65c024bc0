//! Timeouts that set no timer for what ends within some milliseconds, as most operations do.
//!
//! For its first one or two ticks an operation only has an entry in a list. One task wakes those
//! that are still there, and they then set their timers.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use pin_project_lite::pin_project;
use slab::Slab;

use super::{Runtime, Spawn as _, background::Background};
use crate::{Sleep, Timestamp, mutex::Mutex};

const TICK: Duration = Duration::from_millis(10);

/// The operations that have no timer yet.
#[derive(Debug, Default)]
pub(super) struct Brief(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Each with the tick at which it came. Without a waker, its time here is over.
    entries: Slab<(u64, Option<Waker>)>,
    tick: u64,
    /// The tick at which the last one came, if the task runs.
    last_came: Option<u64>,
}

/// An entry in the list, until this is dropped.
struct Listed<'a> {
    background: &'a Background,
    key: usize,
}

pin_project! {
    /// See [`Runtime::timeout`]. An `async fn` would be twice as large, in every operation.
    pub(super) struct Timeout<'a, F> {
        #[pin]
        future: F,
        runtime: &'a Runtime,
        timeout: Duration,
        stage: Stage<'a>,
    }
}

enum Stage<'a> {
    New,
    /// With its deadline.
    Listed(Listed<'a>, Timestamp),
    Timed(Sleep),
}

impl<'a, F> Timeout<'a, F> {
    pub(super) const fn new(runtime: &'a Runtime, timeout: Duration, future: F) -> Self {
        Self { future, runtime, timeout, stage: Stage::New }
    }
}

impl<F: Future> Future for Timeout<'_, F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(output) = this.future.poll(context) {
            return Poll::Ready(Some(output));
        }
        let (runtime, timeout) = (*this.runtime, *this.timeout);
        let background = runtime.background.as_deref().filter(|it| !it.is_parents());
        loop {
            let deadline = match (&mut *this.stage, background) {
                (Stage::New, Some(background)) if timeout > TICK * 3 => {
                    let deadline = runtime.now() + timeout;
                    *this.stage = Stage::Listed(Listed::new(background, context.waker()), deadline);
                    return Poll::Pending;
                }
                (Stage::New, _) => runtime.now() + timeout,
                (Stage::Listed(listed, _), Some(_)) if listed.goes_on(context.waker()) => {
                    return Poll::Pending;
                }
                (Stage::Listed(_, deadline), _) => *deadline,
                (Stage::Timed(timer), _) => return timer.as_mut().poll(context).map(|()| None),
            };
            *this.stage = Stage::Timed(runtime.sleep_until(deadline));
        }
    }
}

impl Brief {
    /// Ends when none has come for so long that all were woken.
    async fn run(self: Arc<Self>) {
        loop {
            #[expect(clippy::disallowed_methods, reason = "no deadline depends on it")]
            tokio::time::sleep(TICK).await;
            let mut state = self.0.lock();
            state.tick += 1;
            let tick = state.tick;
            let old = state.entries.iter_mut().filter(|(_, (came, _))| came + 1 < tick);
            let wakers: Vec<_> = old.filter_map(|(_, (_, waker))| waker.take()).collect();
            let is_idle = state.last_came.take_if(|came| *came + 1 < tick).is_some();
            if state.entries.is_empty() {
                state.entries.shrink_to_fit();
            }
            drop(state);
            wakers.into_iter().for_each(Waker::wake);
            if is_idle {
                return;
            }
        }
    }
}

impl<'a> Listed<'a> {
    fn new(background: &'a Background, waker: &Waker) -> Self {
        let mut state = background.brief.0.lock();
        let tick = state.tick;
        let key = state.entries.insert((tick, Some(waker.clone())));
        let is_running = state.last_came.replace(tick).is_some();
        drop(state);
        if !is_running {
            background.spawn(Box::pin(Arc::clone(&background.brief).run()));
        }
        Self { background, key }
    }

    /// Whether `waker` will be woken when the operation needs its timer. False if that is now.
    fn goes_on(&self, waker: &Waker) -> bool {
        let mut state = self.background.brief.0.lock();
        state.entries[self.key].1.as_mut().map(|known| known.clone_from(waker)).is_some()
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        // After a fork, the parent's thread may have kept the lock.
        if !self.background.is_parents() {
            let _dropped_outside_the_lock = self.background.brief.0.lock().entries.remove(self.key);
        }
    }
}
