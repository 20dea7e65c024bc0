//! A client's machine: its tokio runtime, its clocks and its threads.
//!
//! The runtime's time is paused and follows the client's clock. Its tasks run only when the driver
//! gives it a turn, so a pause stops them and a crash drops them.

mod blocking;
pub(super) mod clock;
mod panics;
pub(super) mod thread;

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

use self::{blocking::Gate, clock::LocalClock};
use super::simulation::settings::Settings;

/// The tokio runtime of one client process. Dropping it drops its tasks.
pub(super) struct Machine {
    /// `None` only while it is dropped.
    tokio: Option<Runtime>,
    metrics: RuntimeMetrics,
    tokio_context: Arc<TokioContext>,
    gate: Arc<Gate>,
    ttl: Duration,
    state: Mutex<State>,
}

struct State {
    /// What the client's clock showed when timers last fired.
    timers_fired_at: Timestamp,
    /// An empty task at the end of tokio's queue. Tokio does not say whether a task is ready, but
    /// if this one runs, none was.
    probe: Option<JoinHandle<()>>,
    last_turn: Turn,
    turn_is_queued: bool,
    /// The messages of the tasks that panicked.
    panics: Vec<String>,
}

/// The result of [`Machine::turn`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// A task of the runtime may have run.
    Ran,
    /// None was ready.
    Quiet,
}

/// Makes the runtime the current one for code that the simulator's executor polls.
#[derive(Debug)]
pub(super) struct TokioContext {
    handle: Handle,
    clock: LocalClock,
    ticks: Mutex<Ticks>,
}

/// The state of timer polling. All instants are on the client's clock.
#[derive(Debug)]
struct Ticks {
    /// The instant to which tokio's clock was last advanced.
    synced_to: Timestamp,
    /// When code of the client last ran.
    last_run: Timestamp,
    /// When the runtime must next check its timers.
    next_tick: Timestamp,
    /// The minimum interval between two ticks.
    resolution: Duration,
}

impl Ticks {
    /// Records that client code is running. It may set a timer, so the next tick must come soon.
    fn record_run(&mut self, now: Timestamp) {
        self.last_run = now;
        self.next_tick = self.next_tick.min(now + self.resolution);
    }

    /// Schedules the next tick, backing off while the client is idle. See [`Machine::next_tick`].
    fn schedule_tick(&mut self, now: Timestamp, ttl: Duration) {
        let idle = now.since(self.last_run);
        self.next_tick = now + (idle / 16).min(idle.max(ttl) / 100).max(self.resolution);
    }
}

impl TokioContext {
    /// Makes this runtime the current one whenever `task` is polled.
    pub(super) fn wrap(
        self: Arc<Self>,
        mut task: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        let wrapped = poll_fn(move |context| {
            let now = self.clock.now();
            let _current = self.enter_at(now);
            self.ticks().record_run(now);
            task.as_mut().poll(context)
        });
        tokio::task::unconstrained(wrapped).boxed()
    }

    /// Makes this runtime the current one, with its clock set to the client's.
    pub(super) fn enter(&self) -> EnterGuard<'_> {
        self.enter_at(self.clock.now())
    }

    fn enter_at(&self, now: Timestamp) -> EnterGuard<'_> {
        let current = self.handle.enter();
        let elapsed = now.since(std::mem::replace(&mut self.ticks().synced_to, now));
        if !elapsed.is_zero() {
            // The first poll moves the clock.
            tokio::time::advance(elapsed).now_or_never();
        }
        current
    }

    fn ticks(&self) -> MutexGuard<'_, Ticks> {
        self.ticks.lock()
    }
}

impl Machine {
    pub(super) fn new(clock: LocalClock, settings: &Settings) -> Self {
        let Settings { ttl, timer_resolution: resolution, .. } = *settings;
        let mut builder = Builder::new_current_thread();
        // Poll one task per `block_on`, and prefer tasks that were woken within the runtime.
        builder.enable_time().start_paused(true).event_interval(1).global_queue_interval(u32::MAX);
        let gate = Gate::install(&mut builder);
        #[expect(clippy::expect_used, reason = "only I/O and threads can fail to start")]
        let tokio = builder.build().expect("a runtime without I/O starts");

        let handle = tokio.handle().clone();
        let now = clock.now();
        let tokio_context = Arc::new(TokioContext {
            handle,
            clock,
            ticks: Mutex::new(Ticks {
                synced_to: now,
                last_run: now,
                next_tick: now + resolution,
                resolution,
            }),
        });
        let state = State {
            timers_fired_at: now,
            probe: None,
            last_turn: Turn::Ran,
            turn_is_queued: false,
            panics: Vec::new(),
        };

        Self {
            metrics: tokio.metrics(),
            tokio: Some(tokio),
            tokio_context,
            gate,
            ttl,
            state: Mutex::new(state),
        }
    }

    pub(super) const fn tokio_context(&self) -> &Arc<TokioContext> {
        &self.tokio_context
    }

    pub(super) fn has_tasks(&self) -> bool {
        self.metrics.num_alive_tasks() > 0
    }

    /// Whether a task was woken from outside the runtime.
    pub(super) fn has_woken(&self) -> bool {
        self.metrics.global_queue_depth() > 0
    }

    /// The time since client code last ran.
    pub(super) fn idle(&self) -> Duration {
        self.tokio_context.clock.now().since(self.tokio_context.ticks().last_run)
    }

    /// Whether `spawn_blocking` was called since the last [`run_blocking`](Self::run_blocking).
    pub(super) fn has_blocking_work(&self) -> bool {
        self.gate.has_work()
    }

    /// Runs the work passed to `spawn_blocking`. Returns `false` if it does not finish in time.
    pub(super) fn run_blocking(&self) -> bool {
        let ended = self.gate.run();
        self.state().panics.extend(self.gate.take_panics());
        ended
    }

    pub(super) fn take_panics(&self) -> Vec<String> {
        std::mem::take(&mut self.state().panics)
    }

    /// Returns an executor task that takes one turn, if a tokio task was woken and no turn is
    /// queued yet.
    pub(super) fn queue_turn(self: &Arc<Self>) -> Option<BoxFuture<'static, ()>> {
        if !self.has_woken() || std::mem::replace(&mut self.state().turn_is_queued, true) {
            return None;
        }

        let machine = Arc::clone(self);
        Some(Box::pin(async move {
            machine.state().turn_is_queued = false;
            machine.turn();
        }))
    }

    /// The true instant at which the driver must next call [`turn`](Self::turn) to check the
    /// timers.
    ///
    /// Tokio does not expose its next deadline, so timers are polled at intervals that grow while
    /// the client is idle. A timer never fires early. It is late by at most a sixteenth of its
    /// duration, and by at most a hundredth of the TTL or of its duration, whichever is longer.
    pub(super) fn next_tick(&self) -> Timestamp {
        let next_tick = self.tokio_context.ticks().next_tick;
        self.tokio_context.clock.true_time_of(next_tick)
    }

    /// Fires the timers that are due, and polls one task of the client at most.
    pub(super) fn turn(&self) -> Turn {
        let now = self.tokio_context.clock.now();
        let _current = self.tokio_context.enter_at(now);
        self.tokio_context.ticks().schedule_tick(now, self.ttl);

        let mut state = self.state();
        state.last_turn = self.poll_tasks(&mut state, now);
        state.last_turn
    }

    fn poll_tasks(&self, state: &mut State, now: Timestamp) -> Turn {
        // Timers fire after the poll, so the tasks that they wake need another one.
        let mut polls =
            if std::mem::replace(&mut state.timers_fired_at, now) < now { 2 } else { 1 };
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
            let probe =
                state.probe.take().unwrap_or_else(|| self.tokio_context.handle.spawn(async {}));
            state.panics.extend(panics::during(|| self.poll_one()));
            if !probe.is_finished() {
                state.probe = Some(probe);
                self.tokio_context.ticks().record_run(now);
                return Turn::Ran;
            }
        }
        turn
    }

    /// Yields once inside `block_on`, which lets tokio poll one task and fire its timers.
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
        self.gate.open();
    }
}
