//! Property-based checks of a real server: programs that fit its speed, the criteria for real
//! clocks, and shrinking of failures that need luck.

use std::{fmt, ops::Range, sync::Arc, time::Duration};

use futures::future::{join_all, try_join_all};
use leasehold::{
    Error, LockBackend, LockKey, Result, Runtime, Ttl, backend::AcquireRequest, timeout_at,
};
use proptest::strategy::ValueTree as _;

use super::{
    CheckedRun, Criteria, Finding, Profile, Program, Stuck, generate, in_real_time,
    probe::assert_reachable,
    reduce::smaller,
    sessions::{TTL, scaled, sessions},
};
use crate::{
    check::lock::Options,
    history::History,
    model::lock::{Policy, Slack},
    report::{Evidence, Replay},
    seeded,
    suite::{self, progress::Progress},
};

/// How many programs run at a time.
const AT_ONCE: usize = 24;

/// How often a program is run to see whether it can fail.
const REPEATS: usize = 12;

/// How long a failing program is shrunk, on a fast server.
const SHRINKING: Duration = Duration::from_secs(20);

/// How many calls fit into a ttl.
const CALLS_PER_TTL: u32 = 12;

/// Checks that a server behind these clients behaves as one correct lock service, and returns what
/// was tried.
///
/// Give it two or more separate connections to one server, as separate processes would have.
/// First it runs generated sequences of every call that the backend has, and compares all keys with
/// the specification after each call; in some, leases end and other clients act in the middle of a
/// call. Then it runs this many concurrent programs, and checks that
/// what they recorded is linearizable. Their times are scaled to the measured latency. It uses keys
/// of its own, so the server may be shared.
///
/// Leases must run out during the check, and last four times the backend's resolution at least. So
/// with a resolution of seconds the check takes many minutes. It then writes its progress to the
/// standard error.
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() {
/// use leasehold_testkit::generate::check_linearizable;
///
/// # let backend = leasehold_memory::MemoryBackend::new();
/// # let connect = async || backend.clone();
/// let evidence = check_linearizable(&[connect().await, connect().await], 100).await;
/// println!("{evidence}");
/// # }
/// ```
///
/// # Panics
/// With the smallest sequence or program found that fails; if the server can't be reached; or if
/// the programs prove little, because nothing was granted, refused or seen to expire.
pub async fn check_linearizable<B: LockBackend + Clone>(clients: &[B], programs: u64) -> Evidence {
    let check = ServerCheck::new(clients).await;
    let check = check.unwrap_or_else(|error| panic!("the check can't begin: {error}"));
    if let Err(report) = suite::check_sequences(&check.clients, programs.div_ceil(5)).await {
        panic!("{report}");
    }
    let evidence = check.search(0..programs).await.unwrap_or_else(|found| panic!("{found}"));

    // Failed calls are always linearizable, so the programs also pass on a server that has died.
    assert_reachable(&check.runtime, &check.clients).await;

    let gaps = evidence.gaps().join(", ");
    assert!(gaps.is_empty(), "{programs} programs passed, but prove little: {gaps}");
    evidence
}

/// The concurrent programs of [`check_linearizable`], with results as values.
#[derive(Debug)]
pub struct ServerCheck {
    clients: Vec<Arc<dyn LockBackend>>,
    runtime: Runtime,
    criteria: Criteria,
    /// By how much the times of a program are multiplied.
    factor: u32,
}

/// A program that a server failed. `Display` is the report.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Counterexample {
    /// The seed of the program that failed first.
    pub seed: u64,
    /// The smallest program found that fails.
    pub program: Program,
    /// Its run.
    pub ran: CheckedRun,
    /// The criteria by which the run was judged.
    pub criteria: Criteria,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let replay = Replay { seed: Some(self.seed.to_string()), command: None };
        writeln!(f, "{}", self.criteria.report(&self.ran, replay))?;
        write!(f, "program (`ServerCheck::run` runs it again): {}", self.program)
    }
}

impl ServerCheck {
    /// Measures the latency of the server, and chooses the times of the programs by it.
    ///
    /// # Errors
    /// There is no client, or a call failed.
    pub async fn new<B: LockBackend + Clone>(clients: &[B]) -> Result<Self> {
        let first = clients.first().ok_or_else(|| Error::invalid("clients", 0, "at least 1"))?;
        let (runtime, capabilities) = (first.runtime().clone(), first.capabilities());
        let clients: Vec<_> = clients.iter().map(|it| Arc::new(it.clone()) as Arc<_>).collect();
        let resolution = capabilities.expiry_resolution();
        let ttl = (latency(&clients).await? * CALLS_PER_TTL).max(resolution * 4);
        let ttl = ttl.min(capabilities.longest_ttl().unwrap_or(Ttl::MAX).get() / 2);
        let factor = u32::try_from(ttl.as_nanos().div_ceil(TTL.as_nanos())).unwrap_or(1).max(1);
        // Two clocks that NTP slews by 500 ppm each.
        let resolution_ns = u64::try_from(resolution.as_nanos()).unwrap_or(u64::MAX);
        let slack = Slack { rate_ppm: 1_000, jitter_ns: 200_000, resolution_ns };
        let options = Options { slack, ..Options::default() };
        Ok(Self { clients, runtime, criteria: Criteria { options, ..Criteria::default() }, factor })
    }

    /// Lets a lease end up to `jitter` sooner or later than its ttl says; the default is 200 µs. A
    /// backend needs more if it reads its clock before the write that grants, as with
    /// compare-and-swap: give it the longest round trip.
    #[must_use]
    pub fn with_jitter(mut self, jitter: Duration) -> Self {
        self.criteria.options.slack.jitter_ns =
            u64::try_from(jitter.as_nanos()).unwrap_or(u64::MAX);
        self
    }

    /// The criteria by which runs are judged.
    #[must_use]
    pub const fn criteria(&self) -> &Criteria {
        &self.criteria
    }

    /// The program of a seed. In three of four, clients wait for a lock, use it and release it.
    /// The others are those of [`Profile::Real`], in which clients do anything at any time.
    #[must_use]
    pub fn program(&self, seed: u64) -> Program {
        let program = if seed % 4 == 3 {
            generate(Profile::Real, seed)
        } else {
            let tree = seeded::tree(&sessions(&self.clients[0].capabilities()), seed);
            tree.map(|tree| tree.current()).unwrap_or_default()
        };
        scaled(program, self.factor)
    }

    /// Runs the programs of these seeds, and returns what they tried. A run on which the checker
    /// gave up is not counted.
    ///
    /// # Errors
    /// The first program that failed, shrunk for 20 s, or longer on a slow server. A failure that a
    /// step of the server's clock or a waiter's lost place in the queue explains counts only if it
    /// repeats.
    pub async fn search(
        &self,
        seeds: Range<u64>,
    ) -> std::result::Result<Evidence, Box<Counterexample>> {
        let mut evidence = Evidence::default();
        let progress = Progress::of(seeds.end.saturating_sub(seeds.start), "programs");
        for first in seeds.clone().step_by(AT_ONCE) {
            let some = (first..seeds.end).take(AT_ONCE);
            let programs: Vec<_> = some.map(|seed| (seed, self.program(seed))).collect();
            let runs = join_all(programs.iter().map(|(_, program)| self.record(program)));
            let recorded = progress.show_during(runs).await;
            progress.add(recorded.len());
            for ((seed, program), recorded) in programs.into_iter().zip(recorded) {
                let ran = self.judge(recorded);
                if ran.finding.is_none() {
                    evidence += Evidence::of(&ran.history);
                } else if fails(&ran) && (self.is_certain(&ran) || fails(&self.run(&program).await))
                {
                    return Err(Box::new(self.shrink(seed, program, ran).await));
                }
            }
        }
        Ok(evidence)
    }

    /// Runs a program 12 times, because a failure may need luck. Returns a run that failed, if one
    /// did.
    pub async fn run(&self, program: &Program) -> CheckedRun {
        let recorded = join_all((0..REPEATS).map(|_| self.record(program))).await;
        let mut last = CheckedRun { history: History::default(), finding: None };
        for recorded in recorded {
            last = self.judge(recorded);
            if fails(&last) {
                break;
            }
        }
        last
    }

    /// The history of one run; `None` if a call never returns.
    async fn record(&self, program: &Program) -> Option<History> {
        let prefix = format!("generated:{}:", self.runtime.lease_id().expose_hex());
        let deadline = self.runtime.now() + Duration::from_secs(60) + TTL * 100 * self.factor;
        let run = in_real_time(program, &self.runtime, &self.clients, &prefix);
        // The prefix is always a valid one.
        Some(timeout_at(self.runtime.clock(), deadline, run).await?.unwrap_or_default())
    }

    fn judge(&self, recorded: Option<History>) -> CheckedRun {
        let stuck = Some(Finding::Stuck(Stuck { tasks: 1 }));
        let stuck = || CheckedRun { history: History::default(), finding: stuck };
        recorded.map_or_else(stuck, |history| self.criteria.judge(history))
    }

    /// Whether the run fails also if the server's clock stepped, or waiters lost their places.
    fn is_certain(&self, ran: &CheckedRun) -> bool {
        let mut lenient = self.criteria;
        lenient.options.slack.jitter_ns = lenient.options.slack.jitter_ns.max(10_000_000);
        lenient.options.policy = Policy { fifo: false, ..Policy::STRICT };
        matches!(ran.finding, Some(Finding::Stuck(_))) || fails(&lenient.judge(ran.history.clone()))
    }

    async fn shrink(&self, seed: u64, mut program: Program, mut ran: CheckedRun) -> Counterexample {
        let end = self.runtime.now() + SHRINKING * self.factor.div_ceil(4);
        // An edit that did not help is tried again only after the others.
        let (mut place, mut in_vain) = (0, 0);
        while self.runtime.now() < end {
            let mut candidates = smaller(&program);
            if in_vain >= candidates.len() {
                break;
            }
            place %= candidates.len();
            let candidate = candidates.swap_remove(place);
            let again = self.run(&candidate).await;
            if fails(&again) {
                (program, ran, in_vain) = (candidate, again, 0);
            } else {
                (place, in_vain) = (place + 1, in_vain + 1);
            }
        }
        Counterexample { seed, program, ran, criteria: self.criteria }
    }
}

fn fails(ran: &CheckedRun) -> bool {
    ran.finding.as_ref().is_some_and(Finding::is_violation)
}

/// How long three of four calls take at most, while as many run at a time as later.
async fn latency(clients: &[Arc<dyn LockBackend>]) -> Result<Duration> {
    let pair = async |client: &dyn LockBackend| {
        let (id, began) = (client.runtime().lease_id(), client.runtime().now());
        let key = LockKey::new(format!("generated:{}", id.expose_hex()))?;
        client.try_acquire(&AcquireRequest::new(key.clone(), id, Ttl::new(TTL)?)).await?;
        client.release(&key, id).await?;
        Ok::<_, Error>(client.runtime().now().since(began) / 2)
    };
    let mut took = Vec::new();
    // The first round makes the connections.
    for _ in 0..2 {
        let pairs = (0..AT_ONCE).map(|number| pair(&*clients[number % clients.len()]));
        took = try_join_all(pairs).await?;
    }
    took.sort_unstable();
    Ok(took[AT_ONCE * 3 / 4])
}
