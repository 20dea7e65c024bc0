//! Timeouts that set no timer for what ends within 50 ms, as most operations do.
//!
//! For its first one or two ticks an operation only has an entry in a list. One task wakes those
//! that are still there, and they then set their timers. That task runs where those would: on the
//! background thread, or else on the caller's executor, whatever the runtime's spawner. An
//! operation on another executor sets its timer at once, since an executor may stand still.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use pin_project_lite::pin_project;
use slab::Slab;

use super::{Runtime, Spawn as _, TokioSpawn};
use crate::{Sleep, Timestamp, mutex::Mutex};

/// While a timer is about to end, each pause of its executor reprograms the hardware's timer. In a
/// virtual machine that takes microseconds, so ticks are rare.
const TICK: Duration = Duration::from_millis(50);

/// An entry is woken at this tick after it came.
const TICKS: u64 = 2;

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
    /// The [`executor`] on which it runs.
    executor: u64,
}

/// An entry in the list, until this is dropped.
struct Listed<'a> {
    runtime: &'a Runtime,
    brief: &'a Brief,
    key: usize,
}

/// The task that wakes the entries. `None` once it has ended by itself.
struct Ticker(Option<Arc<Brief>>);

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
        this.stage.poll(this.runtime, *this.timeout, context).map(|()| None)
    }
}

impl<'a> Stage<'a> {
    /// Ready when the time is up. Not generic, so that all timeouts share its code.
    fn poll(
        &mut self,
        runtime: &'a Runtime,
        timeout: Duration,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        loop {
            let deadline = match self {
                Self::New => {
                    let deadline = runtime.now() + timeout;
                    if timeout > TICK * 3
                        && let Some(listed) = Listed::new(runtime, context.waker())
                    {
                        *self = Self::Listed(listed, deadline);
                        return Poll::Pending;
                    }
                    deadline
                }
                Self::Listed(listed, _) if listed.goes_on(context.waker()) => {
                    return Poll::Pending;
                }
                Self::Listed(_, deadline) => *deadline,
                Self::Timed(timer) => return timer.as_mut().poll(context),
            };
            *self = Self::Timed(runtime.sleep_until(deadline));
        }
    }
}

impl Brief {
    /// Wakes those that have had their time. False if that ends the task: none has come for so long
    /// that all were woken.
    fn tick(&self, ticks: u64) -> bool {
        let mut state = self.0.lock();
        state.tick += ticks;
        let tick = state.tick;
        let old = state.entries.iter_mut().filter(|(_, (came, _))| came + TICKS <= tick);
        let wakers: Vec<_> = old.filter_map(|(_, (_, waker))| waker.take()).collect();
        let is_idle = state.last_came.take_if(|came| *came + TICKS <= tick).is_some();
        if state.entries.is_empty() {
            state.entries.shrink_to_fit();
        }
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        !is_idle
    }
}

/// The number of the executor that has the caller's timers. Outside of tokio there may be none.
fn executor(runtime: &Runtime) -> Option<u64> {
    match runtime.is_background() {
        true => Some(0),
        false => Some(TokioSpawn.executor()).filter(|number| *number != 0),
    }
}

impl Ticker {
    fn start(self, runtime: &Runtime) {
        if runtime.is_background() {
            return runtime.spawn(Box::pin(self.run()));
        }
        TokioSpawn.spawn(Box::pin(self.run()));
        // A worker of tokio keeps its latest task to itself, also while it is blocked.
        TokioSpawn.spawn(Box::pin(async {}));
    }

    async fn run(mut self) {
        while let Some(brief) = &self.0 {
            #[expect(clippy::disallowed_methods, reason = "no deadline depends on it")]
            tokio::time::sleep(TICK).await;
            if !brief.tick(1) {
                self.0 = None;
            }
        }
    }
}

/// When its executor ends, the time of all entries is over.
impl Drop for Ticker {
    fn drop(&mut self) {
        if let Some(brief) = &self.0 {
            brief.tick(TICKS);
        }
    }
}

impl<'a> Listed<'a> {
    fn new(runtime: &'a Runtime, waker: &Waker) -> Option<Self> {
        let brief = runtime.brief.as_ref().filter(|_| !runtime.is_parents())?;
        let (executor, mut state) = (executor(runtime)?, brief.0.lock());
        let is_running = state.last_came.is_some();
        if is_running && state.executor != executor {
            return None;
        }
        let tick = state.tick;
        (state.last_came, state.executor) = (Some(tick), executor);
        let key = state.entries.insert((tick, Some(waker.clone())));
        drop(state);
        let listed = Self { runtime, brief, key };
        if !is_running {
            Ticker(Some(Arc::clone(brief))).start(runtime);
        }
        Some(listed)
    }

    /// Whether `waker` will be woken when the operation needs its timer. False if that is now.
    fn goes_on(&self, waker: &Waker) -> bool {
        if self.runtime.is_parents() {
            return false;
        }
        let (executor, mut state) = (executor(self.runtime), self.brief.0.lock());
        Some(state.executor) == executor
            && state.entries[self.key].1.as_mut().map(|known| known.clone_from(waker)).is_some()
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        // After a fork, the parent's thread may have kept the lock.
        if !self.runtime.is_parents() {
            let _dropped_outside_the_lock = self.brief.0.lock().entries.remove(self.key);
        }
    }
}
