//! The [`Sim`] builder, which configures and starts a run.

pub(super) mod attempt;
pub(super) mod choices;
pub(super) mod jobs;
mod listener;
mod run;
pub(super) mod settings;
mod setup;

use std::{fmt, sync::Arc, time::Duration};

use futures::FutureExt as _;
use leasehold::{LockBackend, Runtime, Ttl};

use self::{
    choices::Choices,
    jobs::Jobs,
    settings::{MAX_CLIENTS, MAX_DELAY, MAX_PHASE, Phases, Settings, Storm},
};
use super::{
    node::Node,
    outcome::{Run, SimReplay},
    plan::{FaultPlan, Span},
    server::{BackendFactory, Instance, memory},
};
use crate::bounds::{at_most, require};

/// A deterministic simulation of clients, a network and a lock server.
///
/// Configure it with the builder methods, and call [`run`](Self::run) with the code of the clients.
/// The seed determines task order, latencies and clock drift, so the same seed gives the same run.
/// To test a service under many generated fault plans, use a [`Harness`](crate::harness::Harness).
///
/// Each client has its own tokio runtime, randomness, monotonic clock and wall clock. A pause
/// suspends its tasks. A crash drops them, and discards anything that they send while being
/// dropped. `spawn_blocking` takes no simulated time.
///
/// Messages stay in order on each connection, and a call that timed out or was cancelled may still
/// arrive. A locker keeps waiting through an outage, but a direct call to [`Node::backend`] fails.
///
/// ```
/// use leasehold_testkit::harness::Sim;
///
/// let run = Sim::new(7)
///     .clients(3)
///     .plan("pause holder for 2 ttl after grant 1".parse()?)
///     .run(async |node| {
///         let locker = node.locker();
///         let Ok(guard) = locker.lock("job").acquire().await else { return };
///         node.watch(&guard);
///         node.point("write").await;
///         let _released = guard.release().await;
///     });
/// assert!(run.is_ok(), "{:?}", run.finding());
/// assert_eq!(run.faults.len(), 1);
/// # Ok::<(), leasehold_testkit::harness::ParsePlanError>(())
/// ```
#[derive(Clone)]
pub struct Sim {
    seed: u64,
    clients: u32,
    plan: FaultPlan,
    choices: Option<Choices>,
    settings: Settings,
    drift_ppm: u32,
    start: BackendFactory,
    /// Whether a cycle of waits is a finding.
    deadlocks: bool,
    /// Whether such a cycle may lead through a waiter that is ahead in a queue.
    follows_queues: bool,
}

impl Sim {
    /// Creates a simulation with two clients, the memory backend and no faults.
    ///
    /// Messages take up to 5 ms, clocks drift by up to 0.5%, and the TTL is one second.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            clients: 2,
            plan: FaultPlan::NONE,
            choices: None,
            settings: Settings::default(),
            drift_ppm: 5_000,
            start: memory(),
            deadlocks: false,
            follows_queues: false,
        }
    }

    /// Sets the number of clients, clamped to `1..=1000`. The default is 2.
    #[must_use]
    pub fn clients(mut self, clients: u32) -> Self {
        self.clients = clients.clamp(1, MAX_CLIENTS);
        self
    }

    /// Sets the faults to inject.
    #[must_use]
    pub fn plan(mut self, plan: FaultPlan) -> Self {
        self.plan = plan;
        self
    }

    /// Adds random faults to those of the plan.
    #[must_use]
    pub const fn storm(mut self, storm: Storm) -> Self {
        self.settings.storm = storm;
        self
    }

    /// Replays the choices of an earlier run instead of deriving them from the seed.
    #[must_use]
    pub fn choices(mut self, choices: Choices) -> Self {
        self.choices = Some(choices);
        self
    }

    /// Replays an earlier run with its seed, plan and choices. All other settings must be the same
    /// as in that run.
    #[doc(alias = "replay")]
    #[must_use]
    pub fn again(mut self, replay: SimReplay) -> Self {
        let SimReplay { seed, plan, choices } = replay;
        self.seed = seed;
        self.plan(plan).choices(choices)
    }

    /// Sets the length of the unit `ttl` in fault plans. The default is one second.
    ///
    /// Use the TTL of your service's leases, since a much longer lease outlasts every pause. This
    /// is also the default TTL of [`Node::locker`], whose operations time out after a fifth of it.
    ///
    /// # Panics
    /// If `ttl` is not a valid [`Ttl`]: 1 ms to 30 days.
    #[must_use]
    #[track_caller]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.settings.ttl = require(Ttl::new(ttl)).get();
        self
    }

    pub(crate) const fn lease_ttl(&self) -> Duration {
        self.settings.ttl
    }

    pub(crate) fn phase_lengths(&self) -> Phases {
        self.settings.phases()
    }

    /// Enables deadlock detection, unless there is a storm. Under faults, a cycle of waits may
    /// involve leases that are already lost.
    pub(crate) fn deadlocks(mut self, detect: bool) -> Self {
        self.deadlocks = detect && self.settings.storm == Storm::default();
        self
    }

    pub(crate) const fn follows_queues(mut self, follows: bool) -> Self {
        self.follows_queues = follows;
        self
    }

    /// Records the clients' periodic jobs in `jobs`, and extends the run to fit their periods.
    pub(crate) fn jobs(mut self, jobs: Arc<Jobs>) -> Self {
        self.settings.jobs = Some(jobs);
        self
    }

    /// Sets the maximum one-way latency of a message without faults. The default is 5 ms.
    ///
    /// # Panics
    /// If `max` is longer than an hour.
    #[must_use]
    #[track_caller]
    pub fn latency(mut self, max: Duration) -> Self {
        require(at_most("latency", max, Span::LONGEST));
        self.settings.latency = max;
        self
    }

    /// Sets the maximum drift of the clients' clocks, in parts per million.
    ///
    /// The default is 5,000, and values are capped at 500,000. A locker's default drift allowance
    /// covers 10,000.
    #[must_use]
    pub fn drift_ppm(mut self, ppm: u32) -> Self {
        self.drift_ppm = ppm.min(500_000);
        self
    }

    /// Sets the maximum initial lead of a client's clock over the server's.
    ///
    /// The default is three TTLs. It affects code that compares [wall clocks](Node::wall_clock).
    ///
    /// # Panics
    /// If `max` is longer than a year.
    #[must_use]
    #[track_caller]
    pub fn clock_offset(mut self, max: Duration) -> Self {
        require(at_most("clock_offset", max, MAX_DELAY));
        self.settings.clock_offset = Some(max);
        self
    }

    pub(crate) const fn has_clock_offset(&self) -> bool {
        self.settings.clock_offset.is_some()
    }

    /// Sets how long the server grants nothing after it has lost data.
    ///
    /// The default is two TTLs. Zero disables the quarantine.
    ///
    /// # Panics
    /// If `quarantine` is longer than a year.
    #[must_use]
    #[track_caller]
    pub fn quarantine(mut self, quarantine: Duration) -> Self {
        require(at_most("quarantine", quarantine, MAX_DELAY));
        self.settings.quarantine = Some(quarantine);
        self
    }

    /// Sets how long faults may be injected, and how long the clients then have to finish.
    ///
    /// The defaults are 30 and 60 TTLs, and on Redis at least 30 s and 60 s. Unless this is set, a
    /// harness adds time for the periods of jobs. Each phase is clamped to ten years.
    ///
    /// The phases count from the start of the run, or from `start all clients`. To set them in a
    /// harness, call `harness.simulation(Sim::new(0).ttl(ttl).phases(stormy, calm))`.
    ///
    /// With jobs, a request may last for five periods of the longest one. Periods longer than a day
    /// add no time, and neither do your own scheduling loops.
    #[must_use]
    pub fn phases(mut self, stormy: Duration, calm: Duration) -> Self {
        self.settings.phases =
            Some(Phases { stormy: stormy.min(MAX_PHASE), calm: calm.min(MAX_PHASE) });
        self
    }

    /// Uses another backend as the lock server.
    ///
    /// `start` is called whenever the server starts without data. The backend must do all its work
    /// within the calls to it, and read the time from the runtime passed to `start`.
    #[must_use]
    pub fn backend<B: LockBackend>(
        mut self,
        start: impl Fn(Runtime) -> B + Send + Sync + 'static,
    ) -> Self {
        self.start = Arc::new(move |runtime| Instance::plain(Arc::new(start(runtime))));
        self
    }

    /// Like [`backend`](Self::backend), but lets a failover keep data.
    ///
    /// `copy` must return an independent backend with the same leases and no waiters.
    #[must_use]
    pub fn backend_with_copies<B: LockBackend>(
        mut self,
        start: impl Fn(Runtime) -> B + Send + Sync + 'static,
        copy: impl Fn(&B) -> B + Send + Sync + 'static,
    ) -> Self {
        let copy: Arc<dyn Fn(&B) -> B + Send + Sync> = Arc::new(copy);
        self.start = Arc::new(move |runtime| {
            Instance::forkable(Arc::new(start(runtime)), Arc::clone(&copy))
        });
        self
    }

    /// Runs the real Redis backend in each client, against simulated servers.
    ///
    /// They replace the lock server, so [`backend`](Self::backend) and
    /// [`quarantine`](Self::quarantine) have no effect, and [`Run::server`] is empty.
    #[cfg(feature = "redis")]
    #[must_use]
    pub fn on_redis(mut self, redis: super::SimRedis) -> Self {
        self.settings.deploy = Some(Arc::new(redis));
        self
    }

    /// Takes over the simulated Redis of `earlier`, unless this simulation has its own.
    pub(crate) fn or_on_redis_of(mut self, earlier: Self) -> Self {
        self.settings.deploy = self.settings.deploy.or(earlier.settings.deploy);
        self
    }

    pub(crate) const fn is_on_redis(&self) -> bool {
        self.settings.deploy.is_some()
    }

    /// Lets tokio's timers fire this late, which speeds up runs whose clients use none.
    #[cfg(feature = "redis")]
    pub(crate) const fn timer_resolution(mut self, resolution: Duration) -> Self {
        self.settings.timer_resolution = resolution;
        self
    }

    /// Runs `body` on every client, and checks the result. A client that restarts after a crash
    /// runs `body` again.
    ///
    /// A run is synchronous, and never waits for real time to pass. Each client has a tokio runtime
    /// of its own, whose tasks and timers follow the client's clock, pauses and crashes.
    ///
    /// # Panics
    /// If the plan has more than 10,000 faults, or a Redis fault that the configured servers don't
    /// support.
    pub fn run<F, Fut>(&self, body: F) -> Run
    where
        F: Fn(Node) -> Fut + Send + Sync,
        Fut: Future<Output = ()> + Send + 'static,
    {
        self.check_plan();
        self.run_boxed(&|node| body(node).boxed())
    }
}

impl fmt::Debug for Sim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, clients, plan, .. } = self;
        write!(f, "Sim of {clients} clients, seed {seed}, {plan}")
    }
}
