//! One run: how it is set up, and how it is judged.

mod running;
mod stage;

use std::{fmt, sync::Arc, time::Duration};

use futures::FutureExt as _;
use leasehold::{LockBackend, Runtime};

use super::{
    choices::Choices,
    hunt::Attempt,
    jobs::Jobs,
    node::Node,
    outcome::{Run, SimReplay},
    plan::FaultPlan,
    server::{Made, Start, memory},
    settings::{Settings, Storm},
};

/// A simulation: clients with clocks of their own, a network, a server, and what goes wrong, all
/// decided by one seed.
///
/// ```
/// use leasehold_testkit::sim::Sim;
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
/// # Ok::<(), leasehold_testkit::sim::ParsePlanError>(())
/// ```
#[derive(Clone)]
pub struct Sim {
    seed: u64,
    clients: u32,
    plan: FaultPlan,
    choices: Option<Choices>,
    settings: Settings,
    drift_ppm: u32,
    start: Start,
    /// Whether a cycle of waits is a finding.
    deadlocks: bool,
    /// Whether such a cycle may lead through a waiter that is ahead in a queue.
    follows_queues: bool,
}

impl Sim {
    /// Two clients, a memory backend, a network that takes up to 5 ms, clocks that run up to 0.5 %
    /// fast or slow, a ttl of a second, and no faults.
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

    /// How many clients, from 1 to 1000.
    #[must_use]
    pub fn clients(mut self, clients: u32) -> Self {
        self.clients = clients.clamp(1, 1_000);
        self
    }

    /// Sets what goes wrong.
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

    /// Repeats what was chosen in another run, instead of choosing by the seed.
    #[must_use]
    pub fn choices(mut self, choices: Choices) -> Self {
        self.choices = Some(choices);
        self
    }

    /// Repeats another run of the same settings: its seed, its plan and its choices.
    #[must_use]
    pub fn again(mut self, replay: SimReplay) -> Self {
        let SimReplay { seed, plan, choices } = replay;
        self.seed = seed;
        self.plan(plan).choices(choices)
    }

    /// Makes this the run that a [hunt](super::hunt_plans) asks for: with its seed, plan and
    /// choices.
    #[must_use]
    pub fn attempt(mut self, attempt: &Attempt) -> Self {
        self.seed = attempt.seed;
        self.choices.clone_from(&attempt.choices);
        self.plan(attempt.plan.clone())
    }

    /// The length of a `ttl` in fault plans. It is also the default ttl of [`Node::locker`], whose
    /// operations time out after a fifth of it. A second unless set.
    ///
    /// Set it to the ttl of your service's leases. A much longer lease outlasts every pause.
    #[must_use]
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.settings.ttl = ttl;
        self
    }

    pub(crate) const fn lease_ttl(&self) -> Duration {
        self.settings.ttl
    }

    /// How long faults may happen, and how long the clients have afterwards to finish.
    pub(crate) fn phase_lengths(&self) -> (Duration, Duration) {
        self.settings.phases()
    }

    /// Whether to look for deadlocks. Under faults, a cycle of waits may be of leases that are
    /// lost.
    pub(crate) fn deadlocks(mut self, look: bool) -> Self {
        self.deadlocks = look && self.settings.storm == Storm::default();
        self
    }

    pub(crate) const fn follows_queues(mut self, follows: bool) -> Self {
        self.follows_queues = follows;
        self
    }

    /// Notes the jobs of the clients there, and gives them time for their periods.
    pub(crate) fn jobs(mut self, jobs: Arc<Jobs>) -> Self {
        self.settings.jobs = Some(jobs);
        self
    }

    /// The longest time that a message takes without faults.
    #[must_use]
    pub const fn latency(mut self, longest: Duration) -> Self {
        self.settings.latency = longest;
        self
    }

    /// How fast or slow the clocks of clients may run, in parts per million; at most 500000. The
    /// default drift allowance of a locker covers 10000.
    #[must_use]
    pub fn drift_ppm(mut self, ppm: u32) -> Self {
        self.drift_ppm = ppm.min(500_000);
        self
    }

    /// How far the clocks of clients are ahead of the server's at the start, at most; default:
    /// three ttls. It matters to code that compares [wall clocks](Node::wall_clock).
    #[must_use]
    pub const fn clock_offset(mut self, most: Duration) -> Self {
        self.settings.clock_offset = Some(most);
        self
    }

    pub(crate) const fn has_clock_offset(&self) -> bool {
        self.settings.clock_offset.is_some()
    }

    /// For how long the server grants nothing after it lost data; default: twice the ttl. Zero
    /// switches it off.
    #[must_use]
    pub const fn quarantine(mut self, quarantine: Duration) -> Self {
        self.settings.quarantine = Some(quarantine);
        self
    }

    /// How long faults may happen, and how long the clients have afterwards to finish; default: 30
    /// and 60 ttls, and on Redis at least 30 s and 60 s. Unless this is set, a harness adds time
    /// for the periods of jobs.
    #[must_use]
    pub const fn phases(mut self, stormy: Duration, calm: Duration) -> Self {
        self.settings.phases = Some((stormy, calm));
        self
    }

    /// Uses another backend as the lock server. `start` is called whenever the server starts
    /// without data. The backend must do all its work within the calls to it, and take its time
    /// from the runtime that `start` gets.
    #[must_use]
    pub fn backend<B: LockBackend>(
        mut self,
        start: impl Fn(Runtime) -> B + Send + Sync + 'static,
    ) -> Self {
        self.start = Arc::new(move |runtime| Made::plain(Arc::new(start(runtime))));
        self
    }

    /// As [`backend`](Self::backend), for a backend that can be copied with its leases, as a
    /// failover needs. The copy has no waiters.
    #[must_use]
    pub fn backend_with_copies<B: LockBackend>(
        mut self,
        start: impl Fn(Runtime) -> B + Send + Sync + 'static,
        copy: impl Fn(&B) -> B + Send + Sync + 'static,
    ) -> Self {
        let copy: Arc<dyn Fn(&B) -> B + Send + Sync> = Arc::new(copy);
        self.start =
            Arc::new(move |runtime| Made::copied(Arc::new(start(runtime)), Arc::clone(&copy)));
        self
    }

    /// Runs the real Redis backend in each client, against these simulated servers. They take the
    /// place of the lock server, so [`backend`](Self::backend) and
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

    /// Lets the timers of tokio be this late, which saves time if no client's code has one.
    #[cfg(feature = "redis")]
    pub(crate) const fn timer_resolution(mut self, resolution: Duration) -> Self {
        self.settings.timer_resolution = resolution;
        self
    }

    /// Runs the code of every client, and judges what happened. A client that restarts after a
    /// crash begins its code again.
    ///
    /// A run is synchronous, and never waits for real time to pass. Each client has a tokio runtime
    /// of its own, whose tasks and timers follow the client's clock, pauses and crashes.
    ///
    /// # Panics
    /// If the plan has a fault of Redis that the servers of this simulation can't have.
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
