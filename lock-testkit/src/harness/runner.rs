//! One run of a subject.

use std::{
    cell::RefCell,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use super::{
    Called, End, Subject,
    everyday::{had_faults, is_everyday},
    ledger::Ledger,
    serve::serve,
    subject::DEFAULT_POINTS,
};
use crate::{
    execute::panic_words,
    sim::{Attempt, Choices, FaultPlan, Finding, Jobs, Kept, Kinds, Point, Run, Sim, is_point},
};

use leasehold::__internal::Mutex;

/// Tests a [`Subject`]: runs many clients of it on virtual time, first with faults, then without
/// until they finish.
///
/// The seed of a run decides everything about it.
///
/// ```
/// use leasehold::{Config, Locker};
/// use leasehold_testkit::harness::{End, Harness, Node, SimStore, Subject};
/// use leasehold_testkit::proptest::strategy::{Just, Strategy};
///
/// /// The service: gives every number out once.
/// struct Tickets { locker: Locker, next: SimStore<u32> }
///
/// impl Tickets {
///     async fn draw(&self) -> Option<u32> {
///         let _lease = self.locker.acquire("tickets").await.ok()?;
///         let number = self.next.access("read", |next| *next).await;
///         self.next.access("write", move |next| *next = number + 1).await;
///         Some(number)
///     }
/// }
///
/// struct Drawing;
///
/// impl Subject for Drawing {
///     type Store = u32;
///     type Service = Tickets;
///     type Op = ();
///     type Out = u32;
///
///     fn store(&self) -> u32 { 1 }
///     fn service(&self, node: &Node, next: SimStore<u32>) -> Tickets {
///         Tickets { locker: node.locker_with(Config::default()), next }
///     }
///     fn operations(&self) -> impl Strategy<Value = ()> { Just(()) }
///     async fn call(tickets: &Tickets, (): ()) -> Option<u32> { tickets.draw().await }
///     fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
///         let mut seen = std::collections::BTreeSet::new();
///         let twice = end.outputs().find(|number| !seen.insert(**number));
///         twice.map_or(Ok(()), |number| Err(format!("{number} was given out twice")))
///     }
/// }
///
/// let harness = Harness::new(Drawing).ttl(Config::default().ttl().get());
/// let failure = harness.hunt(0, 200).failure.expect("the lease can end before the write");
/// // One client is paused. The other starts so late that its wait outlasts the lease.
/// assert_eq!((failure.after.faults, failure.after.operations), (2, 2));
/// println!("{failure}");
/// ```
#[derive(Debug)]
pub struct Harness<S> {
    pub(super) subject: Arc<S>,
    pub(super) sim: Sim,
    pub(super) clients: u32,
    pub(super) operations: usize,
    pub(super) kinds: Kinds,
    pub(super) faults: usize,
    pub(super) points: &'static [&'static str],
    /// Whether plans also aim at points that are not listed, since nobody chose the list.
    pub(super) all_points: bool,
    pub(super) unfenced: bool,
    pub(super) overlaps: bool,
    pub(super) cancellations: bool,
    pub(super) shutdowns: bool,
    pub(super) strict: bool,
    pub(super) command: String,
}

/// The input of a run: written by hand, or made by [`Harness::case`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case<Op> {
    /// The seed of the schedule, the delays, the lease ids and the jitter.
    pub seed: u64,
    /// What goes wrong.
    pub plan: FaultPlan,
    /// The choices to repeat; `None` to let the seed decide.
    pub choices: Option<Choices>,
    /// The operations of each client, one after the other. There may be fewer programs than
    /// clients.
    pub programs: Vec<Vec<Op>>,
}

/// A run of a subject, and its result.
#[derive(Clone, Debug)]
#[must_use]
pub struct CaseResult<Op, Out> {
    /// The run, with everything that is wrong with it.
    pub run: Run,
    /// The operations and their answers.
    pub calls: Vec<Called<Op, Out>>,
}

/// What the harness learns from a run beside its result.
pub(super) struct Notes {
    pub(super) jobs: Arc<Jobs>,
    /// Empty unless the harness is strict.
    pub(super) kept: Vec<Kept>,
}

/// The result of a run of this subject.
pub(super) type TriedOf<S> = CaseResult<<S as Subject>::Op, <S as Subject>::Out>;

impl<S: Subject> Harness<S> {
    /// Up to three clients with up to three operations each, and plans of up to three faults of all
    /// kinds.
    ///
    /// # Panics
    /// If a plan can't name one of [`Subject::POINTS`].
    #[must_use]
    pub fn new(subject: S) -> Self {
        let harness = Self {
            subject: Arc::new(subject),
            sim: Sim::new(0),
            clients: 3,
            operations: 3,
            kinds: Kinds::All,
            faults: 3,
            points: &[],
            all_points: false,
            unfenced: false,
            overlaps: true,
            cancellations: true,
            shutdowns: false,
            strict: false,
            command: "harness.hunt({seed}, 1)".to_owned(),
        };
        Self { all_points: S::POINTS == DEFAULT_POINTS, ..harness.points(S::POINTS) }
    }

    /// Adds three checks. Begin every new test with them. They are not the default only because
    /// each can fail an unusual service that is right.
    ///
    /// - A request that is dropped or fails must not [leak](Finding::Leak) a guard. A lease is no
    ///   leak if a task has taken it, or if its request also keeps it when nothing goes wrong.
    /// - A reader that waits for its own read lock behind a writer is a
    ///   [deadlock](Finding::Deadlock).
    /// - A [job](leasehold::Job) that never reaches its second period is a
    ///   [gap](super::SearchResult::gaps). Faults go on for two more periods, so that they can
    ///   strike later runs too.
    #[must_use]
    pub const fn strict(mut self) -> Self {
        self.strict = true;
        self
    }

    /// The names of the points that plans aim at, in place of [`Subject::POINTS`]. A real database
    /// has one, `db`.
    ///
    /// # Panics
    /// If a plan can't name one of them.
    #[must_use]
    pub fn points(mut self, points: &'static [&'static str]) -> Self {
        for point in points {
            assert!(
                is_point(point),
                "`{point}` can't name a point: small letters, digits, `_` and `-`, a letter first, and no operation of locks"
            );
        }

        self.points = points;
        self.all_points = false;
        self
    }

    /// The ttl of the service's leases, to which faults are scaled: [`Sim::ttl`]. A second unless
    /// set. Call it after [`simulation`](Self::simulation), which replaces it.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.sim = self.sim.ttl(ttl);
        self
    }

    /// How far apart the wall clocks of clients are at most: [`Sim::clock_offset`]. Plans then set
    /// no client's clock. By default they do, and the clocks start up to three ttls apart. Call it
    /// after [`simulation`](Self::simulation), which replaces it.
    #[must_use]
    pub fn clock_offset(mut self, most: Duration) -> Self {
        self.sim = self.sim.clock_offset(most);
        self
    }

    /// Runs the real Redis backend in each client, against these simulated servers:
    /// [`Sim::on_redis`]. The clients start when the servers grant, and five of the eight plans of
    /// a seed have faults that only Redis has. Leases outlive a restart without data there, so
    /// [`unfenced`](Self::unfenced) keeps that fault.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use leasehold::Config;
    /// use leasehold_testkit::harness::{Harness, Node, Scenario, SimRedis, SimStore};
    /// use leasehold_testkit::proptest::strategy::Just;
    ///
    /// let start = |node: Node, sold: SimStore<Vec<usize>>| async move {
    ///     (node.locker_with(Config::default()), sold)
    /// };
    /// let tickets = Scenario::new(Vec::new, start, Just(()), |service, ()| async move {
    ///     let (locker, sold) = &*service;
    ///     let _guard = locker.acquire("tickets").await.ok()?;
    ///     let number = sold.access("read", |sold| sold.len()).await;
    ///     sold.access("write", move |sold| sold.push(number)).await;
    ///     Some(number)
    /// })
    /// .holds(|end| match end.store.is_sorted_by(|one, next| one < next) {
    ///     true => Ok(()),
    ///     false => Err(format!("sold twice: {:?}", end.store)),
    /// });
    /// let harness = Harness::new(tickets).ttl(Duration::from_secs(30)).unfenced();
    /// harness.on_redis(SimRedis::one_server()).check(3);
    /// ```
    #[cfg(feature = "redis")]
    #[must_use]
    pub fn on_redis(mut self, redis: super::SimRedis) -> Self {
        self.sim = self.sim.on_redis(redis);
        self
    }

    /// For a service that relies on its lock alone, without fencing tokens or idempotency keys:
    /// finds its other mistakes.
    ///
    /// Plans then leave out what only those survive. The server keeps its data, and pauses of
    /// clients and delays of the store add up to 0.3 ttl at most. Leases are still lost: when the
    /// lock server or the way to it fails, and when a failover makes a lease unconfirmed, which can
    /// stop work of any length.
    #[must_use]
    pub const fn unfenced(mut self) -> Self {
        self.unfenced = true;
        self
    }

    /// For a service that never serves two requests of one process at once. By default some
    /// overlap.
    #[must_use]
    pub const fn without_overlaps(mut self) -> Self {
        self.overlaps = false;
        self
    }

    /// For a service whose requests always run to their end. By default some are dropped, as when a
    /// caller hangs up.
    #[must_use]
    pub const fn without_cancellations(mut self) -> Self {
        self.cancellations = false;
        self
    }

    /// Adds a plan to each seed in which clients are replaced, as in a deployment.
    ///
    /// The lockers that a client has from its [`Node`](super::Node) are
    /// [shut down](leasehold::Locker::shutdown), so their acquires fail with
    /// [`Closed`](leasehold::ErrorKind::Closed). The client finishes its open requests, and after
    /// a ttl a new process serves the others.
    #[must_use]
    pub const fn with_shutdowns(mut self) -> Self {
        self.shutdowns = true;
        self
    }

    /// How many clients there are at most, from 1 to 1000. A quarter of the seeds start fewer, by
    /// the line `only N clients` of their plans, unless [`faults`](Self::faults) is 0.
    #[must_use]
    pub fn clients(mut self, clients: u32) -> Self {
        self.clients = clients.clamp(1, 1_000);
        self
    }

    /// How many operations each client has at most; at least 1.
    #[must_use]
    pub fn operations(mut self, most: usize) -> Self {
        self.operations = most.max(1);
        self
    }

    /// Which faults happen. Default: all of them, also those that take the lease from its holder,
    /// for example when the server loses its data. Only fencing protects a resource then.
    #[must_use]
    pub const fn kinds(mut self, kinds: Kinds) -> Self {
        self.kinds = kinds;
        self
    }

    /// How many faults a plan has at most. With 0, the harness still finds races and deadlocks.
    #[must_use]
    pub const fn faults(mut self, most: usize) -> Self {
        self.faults = most;
        self
    }

    /// The settings of the simulation: its ttl, latency, backend and so on. The harness sets its
    /// seed, plan, choices and number of clients. An earlier call of `on_redis` stays in effect.
    #[must_use]
    pub fn simulation(mut self, sim: Sim) -> Self {
        self.sim = sim.or_on_redis_of(self.sim);
        self
    }

    /// The command that reports print to repeat a run, with `{seed}` in place of the seed.
    #[must_use]
    pub fn command(mut self, command: impl Into<String>) -> Self {
        self.command = command.into();
        self
    }

    /// Runs a case, and judges it.
    ///
    /// # Panics
    /// As [`Sim::run`], if the plan does not fit the servers.
    pub fn run(&self, case: &Case<S::Op>) -> CaseResult<S::Op, S::Out> {
        self.run_with_notes(case).0
    }

    pub(super) fn run_with_notes(&self, case: &Case<S::Op>) -> (TriedOf<S>, Notes) {
        let (mut tried, notes) = self.simulate(case);
        let leak = notes.kept.iter().find_map(|kept| self.leak(case, &tried.calls, kept));
        tried.run.findings.extend(leak);
        (tried, notes)
    }

    /// Runs a case, and judges all but its leaks.
    pub(super) fn simulate(&self, case: &Case<S::Op>) -> (TriedOf<S>, Notes) {
        let jobs = Arc::new(Jobs::new(self.strict));
        let kept = Arc::new(Mutex::new(Vec::new()));
        let store = Arc::new(Mutex::new(self.subject.store()));
        let ledger = Arc::new(Ledger::new(&case.programs));
        let Case { seed, plan, choices, .. } = case.clone();

        // A case may have been made by a harness with more clients.
        let programs = u32::try_from(case.programs.len()).unwrap_or(u32::MAX);
        let sim = self.sim.clone().clients(self.clients.max(programs));
        let sim = sim.deadlocks(plan.lines().all(|line| is_everyday(&line)));
        let sim = sim.follows_queues(self.strict).jobs(Arc::clone(&jobs));

        let own_ask = self.has_own_ask();
        let mut run = sim.attempt(&Attempt { seed, plan, choices }).run(|node| {
            let subject = Arc::clone(&self.subject);
            let kept = self.strict.then(|| Arc::clone(&kept));
            serve(subject, node, Arc::clone(&store), Arc::clone(&ledger), own_ask, kept)
        });

        let calls = ledger.take();
        self.judge(&mut run, &store.lock(), &calls);
        let kept = std::mem::take(&mut *kept.lock());
        (CaseResult { run, calls }, Notes { jobs, kept })
    }

    /// Whether a point of the service has the name that plans have for a user's request.
    pub(super) fn has_own_ask(&self) -> bool {
        self.points.iter().any(|name| Point::of(name) == Point::Ask)
    }

    fn judge(&self, run: &mut Run, store: &S::Store, calls: &[Called<S::Op, S::Out>]) {
        let end = End { store, calls, had_faults: had_faults(run), undecided: RefCell::new(None) };
        let judged = catch_unwind(AssertUnwindSafe(|| self.subject.holds(&end)));
        match judged {
            Ok(Ok(())) => {}
            Ok(Err(sentence)) => run.findings.push(Finding::Failed(sentence)),
            Err(panic) => run.findings.push(Finding::Unjudged(panic_words(&*panic))),
        }

        if let Some(reached) = end.undecided.into_inner() {
            run.undecided.get_or_insert(reached);
        }
    }
}

impl<Op: fmt::Debug> fmt::Display for Case<Op> {
    /// The plan, then what each client asks, a line each.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "plan: {}", self.plan)?;
        for (client, program) in (1..).zip(&self.programs) {
            if !program.is_empty() {
                let asks: Vec<_> = program.iter().map(|op| format!("{op:?}")).collect();
                write!(f, "\nclient {client} asks: {}", asks.join(", "))?;
            }
        }
        Ok(())
    }
}
