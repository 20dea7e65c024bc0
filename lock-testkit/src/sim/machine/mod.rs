//! A client's own tokio runtime. Its time is paused and follows the client's clock, and its tasks
//! run only when the driver gives it a turn. So a pause stops them, and a crash drops them.

mod blocking;
mod panics;

use std::{
    future::poll_fn,
    sync::{Arc, MutexGuard},
    task::Poll,
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{__internal::Mutex, Clock as _, Timestamp};
use tokio::{
    runtime::{Builder, EnterGuard, Handle, Runtime, RuntimeMetrics},
    task::JoinHandle,
};

use self::blocking::Gate;
use super::{clock::LocalClock, settings::Settings};

/// The runtime of one life of a client. Dropping it drops its tasks.
pub(super) struct Machine {
    /// `None` only while it is dropped.
    tokio: Option<Runtime>,
    metrics: RuntimeMetrics,
    host: Arc<Host>,
    gate: Arc<Gate>,
    ttl: Duration,
    state: Mutex<State>,
}

struct State {
    /// What the client's clock showed when timers last fired.
    fired: Timestamp,
    /// An empty task at the end of tokio's queue. Tokio does not say whether a task is ready, but
    /// if this one runs, none was.
    probe: Option<JoinHandle<()>>,
    last_turn: Turn,
    turn_is_queued: bool,
    /// The messages of the tasks that panicked.
    panics: Vec<String>,
}

/// What came of [`Machine::turn`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// A task of the runtime may have run.
    Ran,
    /// None was ready.
    Quiet,
}

/// Makes the runtime the current one for code that the simulator's executor polls.
#[derive(Debug)]
pub(super) struct Host {
    handle: Handle,
    clock: LocalClock,
    times: Mutex<Times>,
}

/// Instants of the client's clock.
#[derive(Debug)]
struct Times {
    /// The one to which tokio's clock was last set.
    set: Timestamp,
    /// When code of the client last ran.
    ran: Timestamp,
    /// When the runtime must next look at its timers.
    tick: Timestamp,
    /// The least time between two looks.
    resolution: Duration,
}

impl Times {
    /// Notes that code of the client runs, which may set a timer.
    fn runs(&mut self, now: Timestamp) {
        (self.ran, self.tick) = (now, self.tick.min(now + self.resolution));
    }

    /// Notes a look at the timers, and sets the next.
    fn looks(&mut self, now: Timestamp, ttl: Duration) {
        let idle = now.since(self.ran);
        self.tick = now + (idle / 16).min(idle.max(ttl) / 100).max(self.resolution);
    }
}

impl Host {
    /// Makes this runtime the current one whenever `task` is polled.
    pub(super) fn of(self: Arc<Self>, mut task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let hosted = poll_fn(move |context| {
            let now = self.clock.now();
            let _current = self.enter_at(now);
            self.times().runs(now);
            task.as_mut().poll(context)
        });
        tokio::task::unconstrained(hosted).boxed()
    }

    /// Makes this runtime the current one, with its clock set to the client's.
    pub(super) fn enter(&self) -> EnterGuard<'_> {
        self.enter_at(self.clock.now())
    }

    fn enter_at(&self, now: Timestamp) -> EnterGuard<'_> {
        let current = self.handle.enter();
        let passed = now.since(std::mem::replace(&mut self.times().set, now));
        if !passed.is_zero() {
            // The first poll moves the clock.
            tokio::time::advance(passed).now_or_never();
        }
        current
    }

    fn times(&self) -> MutexGuard<'_, Times> {
        self.times.lock()
    }
}

impl Machine {
    pub(super) fn new(clock: LocalClock, settings: &Settings) -> Self {
        let Settings { ttl, timer_resolution: resolution, .. } = *settings;
        let mut builder = Builder::new_current_thread();
        // One task for each `block_on`, and tasks that were woken within the runtime first.
        builder.enable_time().start_paused(true).event_interval(1).global_queue_interval(u32::MAX);
        let gate = Gate::install(&mut builder);
        #[expect(clippy::expect_used, reason = "only I/O and threads can fail to start")]
        let tokio = builder.build().expect("a runtime without I/O starts");
        let (handle, now) = (tokio.handle().clone(), clock.now());
        let host = Arc::new(Host {
            handle,
            clock,
            times: Mutex::new(Times { set: now, ran: now, tick: now + resolution, resolution }),
        });
        let state = State {
            fired: now,
            probe: None,
            last_turn: Turn::Ran,
            turn_is_queued: false,
            panics: Vec::new(),
        };
        Self {
            metrics: tokio.metrics(),
            tokio: Some(tokio),
            host,
            gate,
            ttl,
            state: Mutex::new(state),
        }
    }

    pub(super) const fn host(&self) -> &Arc<Host> {
        &self.host
    }

    pub(super) fn has_tasks(&self) -> bool {
        self.metrics.num_alive_tasks() > 0
    }

    /// Whether a task was woken from outside the runtime.
    pub(super) fn has_woken(&self) -> bool {
        self.metrics.global_queue_depth() > 0
    }

    /// For how long no code of the client has run.
    pub(super) fn idle(&self) -> Duration {
        self.host.clock.now().since(self.host.times().ran)
    }

    /// Whether `spawn_blocking` was called since the last [`run_blocking`](Self::run_blocking).
    pub(super) fn has_blocking_work(&self) -> bool {
        self.gate.has_work()
    }

    /// Runs what was given to `spawn_blocking`. Returns `false` if that does not end.
    pub(super) fn run_blocking(&self) -> bool {
        let ended = self.gate.run();
        self.state().panics.extend(self.gate.take_panics());
        ended
    }

    pub(super) fn take_panics(&self) -> Vec<String> {
        std::mem::take(&mut self.state().panics)
    }

    /// A task for the simulator's executor, if a task of tokio may be ready.
    pub(super) fn wanted_turn(self: &Arc<Self>) -> Option<BoxFuture<'static, ()>> {
        (self.has_woken() && !std::mem::replace(&mut self.state().turn_is_queued, true)).then(
            || {
                let machine = Arc::clone(self);
                async move {
                    machine.state().turn_is_queued = false;
                    machine.turn();
                }
                .boxed()
            },
        )
    }

    /// The true instant of the next look at the timers, for which the driver calls
    /// [`turn`](Self::turn).
    ///
    /// Tokio does not say when its next timer is due, so the looks come in steps that grow while
    /// the client is idle. A timer is never early. It is late by a sixteenth of its length at most,
    /// and by at most a hundredth of the ttl or of its length, whichever is longer.
    pub(super) fn next_tick(&self) -> Timestamp {
        let tick = self.host.times().tick;
        self.host.clock.truth_of(tick)
    }

    /// Fires the timers that are due, and polls one task of the client at most.
    pub(super) fn turn(&self) -> Turn {
        let now = self.host.clock.now();
        let _current = self.host.enter_at(now);
        self.host.times().looks(now, self.ttl);
        let mut state = self.state();
        state.last_turn = self.poll_tasks(&mut state, now);
        state.last_turn
    }

    fn poll_tasks(&self, state: &mut State, now: Timestamp) -> Turn {
        // Timers fire after the poll, so the tasks that they wake need another one.
        let mut polls = if std::mem::replace(&mut state.fired, now) < now { 2 } else { 1 };
        if !self.has_tasks() {
            self.poll_one();
            return Turn::Quiet;
        }
        if state.last_turn == Turn::Quiet && !self.has_woken() {
            // No task is ready, so this poll needs no probe.
            self.poll_one();
            polls -= 1;
        }
        // A probe of an earlier turn counts as a task.
        let turn = if state.probe.is_some() { Turn::Ran } else { Turn::Quiet };
        for _ in 0..polls {
            let probe = state.probe.take().unwrap_or_else(|| self.host.handle.spawn(async {}));
            state.panics.extend(panics::during(|| self.poll_one()));
            if !probe.is_finished() {
                state.probe = Some(probe);
                self.host.times().runs(now);
                return Turn::Ran;
            }
        }
        turn
    }

    fn poll_one(&self) {
        let mut polled = false;
        let once = poll_fn(|context| {
            context.waker().wake_by_ref();
            if std::mem::replace(&mut polled, true) { Poll::Ready(()) } else { Poll::Pending }
        });
        if let Some(tokio) = &self.tokio {
            tokio.block_on(once);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Some(tokio) = self.tokio.take() {
            // A blocking task that never ends must not keep the run from ending.
            tokio.shutdown_background();
        }
        self.gate.open_for_good();
    }
}
