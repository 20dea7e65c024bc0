//! Checks linearizability on a real server.
//!
//! Programs are scaled to the server's latency, and checked with a tolerance for clock error. Runs
//! are not deterministic, so shrinking runs each candidate several times.

use std::{fmt, ops::Range, sync::Arc, time::Duration};

use futures::future::{join_all, try_join_all};
use leasehold::{
    Error, LockBackend, LockKey, Result, Runtime, Ttl, backend::AcquireRequest, timeout_at,
};
use proptest::strategy::ValueTree as _;

use super::{
    CheckedRun, Criteria, Finding, Profile, Program, generate, in_real_time,
    probe::assert_reachable,
    reduce::shrink_candidates,
    sessions::{TTL, scaled, sessions},
};
use crate::{
    bounds::require,
    history::{Evidence, History, Options, Policy, Replay, Slack},
    seeded,
    suite::{self, Stuck, progress::Progress},
};

/// How many programs run concurrently.
const CONCURRENCY: usize = 24;

/// How many times a program is run to reproduce a failure.
const RERUNS: usize = 12;

/// The time budget for shrinking on a fast server.
const SHRINK_BUDGET: Duration = Duration::from_secs(20);

/// The minimum TTL, as a multiple of the measured latency.
const CALLS_PER_TTL: u32 = 12;

/// Checks that a real server behaves as one linearizable lock service, and returns counts of what
/// the check exercised.
///
/// Pass two or more clients with separate connections to the server. The check uses random keys, so
/// the server may be shared. It has two phases:
///
/// 1. Random sequences of all supported calls are compared with a model after each step. Some calls
///    are interrupted by an expiry or by another client.
/// 2. The given number of concurrent `programs` are run, and their histories are checked. Their
///    timing is scaled to the measured latency.
///
/// The check waits for leases to expire, and they last at least four times the backend's expiry
/// resolution. With a resolution of seconds, it takes many minutes and reports progress on stderr.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() {
/// use leasehold_testkit::suite::check_linearizable;
///
/// # let backend = leasehold_memory::MemoryBackend::new();
/// # let connect = async || backend.clone();
/// let evidence = check_linearizable(&[connect().await, connect().await], 100).await;
/// println!("{evidence}");
/// # }
/// ```
///
/// # Panics
///
/// - If a sequence or program fails. The message shows the smallest one found. A 10 ms clock step
///   or a lost queue position can make a correct server fail once, so a failure that either could
///   explain counts only if it recurs.
/// - If the server is unreachable at the start, or for 60 s on the backend's clock after the
///   programs. Occasional errors and a restart during the programs are acceptable.
/// - If the programs saw no grant, no contention or no expiry, and so prove little.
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

/// Runs the concurrent programs of [`check_linearizable`], and returns failures instead of
/// panicking.
///
/// # Examples
///
/// Rerun the program from a failure report:
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use leasehold_testkit::suite::{Program, ServerCheck};
///
/// # let clients = vec![leasehold_memory::MemoryBackend::new(); 2];
/// let check = ServerCheck::new(&clients).await?;
/// let program: Program = "try a x 40ms | +5ms try a x 40ms".parse()?;
///
/// if let Some(finding) = check.run(&program).await.finding {
///     panic!("{finding}");
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct ServerCheck {
    clients: Vec<Arc<dyn LockBackend>>,
    runtime: Runtime,
    criteria: Criteria,
    /// The multiplier for every duration in a generated program.
    factor: u32,
}

/// A program that failed a [`ServerCheck`]. It displays as the full report.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Counterexample {
    /// The seed of the original program, before shrinking.
    pub seed: u64,
    /// The smallest failing program found.
    pub program: Program,
    /// A failing run of that program.
    pub ran: CheckedRun,
    /// The settings with which the run was checked.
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
    /// Measures the server's latency, and creates a check whose programs are scaled to it.
    ///
    /// # Errors
    ///
    /// Returns an error if `clients` is empty or a call fails.
    pub async fn new<B: LockBackend + Clone>(clients: &[B]) -> Result<Self> {
        let first = clients.first().ok_or_else(|| Error::invalid("clients", 0, "at least 1"))?;
        let runtime = first.runtime().clone();
        let capabilities = first.capabilities();
        let clients: Vec<_> =
            clients.iter().map(|client| Arc::new(client.clone()) as Arc<_>).collect();

        let resolution = capabilities.expiry_resolution();
        let ttl = (measure_latency(&clients).await? * CALLS_PER_TTL).max(resolution * 4);
        let ttl = ttl.min(capabilities.longest_ttl().unwrap_or(Ttl::MAX).get() / 2);
        let factor = u32::try_from(ttl.as_nanos().div_ceil(TTL.as_nanos())).unwrap_or(1).max(1);

        // NTP may slew the client's and the server's clock by 500 ppm each.
        let resolution_ns = u64::try_from(resolution.as_nanos()).unwrap_or(u64::MAX);
        let slack = Slack { rate_ppm: 1_000, jitter_ns: 200_000, resolution_ns };
        let options = Options { slack, ..Options::default() };

        Ok(Self { clients, runtime, criteria: Criteria { options, ..Criteria::default() }, factor })
    }

    /// Allows a lease to expire up to `jitter` early or late. The default is 200 µs.
    ///
    /// If your backend reads the clock before it writes a grant, as with compare-and-swap, pass its
    /// longest round-trip time.
    #[must_use]
    pub fn with_jitter(mut self, jitter: Duration) -> Self {
        self.criteria.options.slack.jitter_ns =
            u64::try_from(jitter.as_nanos()).unwrap_or(u64::MAX);
        self
    }

    /// Returns the settings with which histories are checked.
    #[must_use]
    pub const fn criteria(&self) -> &Criteria {
        &self.criteria
    }

    /// Generates the program for `seed`.
    ///
    /// In three of four programs, clients wait for a lock, use it and usually release it. In the
    /// others, they make arbitrary calls at arbitrary times.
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

    /// Runs the program of each seed, and returns counts of what they exercised.
    ///
    /// A run on which the checker reached its limits is not counted. Failed calls are always
    /// linearizable, so unlike [`check_linearizable`], this does not detect a server that has died.
    ///
    /// # Errors
    ///
    /// Returns the first failing program, after shrinking it for 20 s, or longer on a slow server.
    /// A failure that a clock step or a lost queue position could explain counts only if it recurs.
    pub async fn search(
        &self,
        seeds: Range<u64>,
    ) -> std::result::Result<Evidence, Box<Counterexample>> {
        let mut evidence = Evidence::default();
        let progress = Progress::new(seeds.end.saturating_sub(seeds.start), "programs");

        for first in seeds.clone().step_by(CONCURRENCY) {
            let batch = (first..seeds.end).take(CONCURRENCY);
            let programs: Vec<_> = batch.map(|seed| (seed, self.program(seed))).collect();
            let runs = join_all(programs.iter().map(|(_, program)| self.record(program)));
            let recorded = progress.show_during(runs).await;
            progress.add(recorded.len());

            for ((seed, program), recorded) in programs.into_iter().zip(recorded) {
                let run = self.check_history(recorded);
                if run.finding.is_none() {
                    evidence += Evidence::of(&run.history);
                } else if has_violation(&run)
                    && (self.is_conclusive(&run) || has_violation(&self.run(&program).await))
                {
                    return Err(Box::new(self.shrink(seed, program, run).await));
                }
            }
        }

        Ok(evidence)
    }

    /// Runs `program` 12 times, since a failure may depend on timing. Returns the first run that
    /// failed, or otherwise the last.
    ///
    /// # Panics
    ///
    /// Panics if `program` exceeds the [limits](Program#limits).
    pub async fn run(&self, program: &Program) -> CheckedRun {
        require(program.check_limits());
        let recorded = join_all((0..RERUNS).map(|_| self.record(program))).await;

        let mut last = CheckedRun { history: History::default(), finding: None };
        for recorded in recorded {
            last = self.check_history(recorded);
            if has_violation(&last) {
                break;
            }
        }
        last
    }

    /// Runs `program` once, and returns its history, or `None` if it hangs.
    async fn record(&self, program: &Program) -> Option<History> {
        let prefix = format!("generated:{}:", self.runtime.lease_id().expose_hex());
        let deadline = self.runtime.now() + Duration::from_secs(60) + TTL * 100 * self.factor;
        let run = in_real_time(program, &self.runtime, &self.clients, &prefix);

        // The only possible error is an invalid prefix, and this one is valid.
        Some(timeout_at(self.runtime.clock(), deadline, run).await?.unwrap_or_default())
    }

    fn check_history(&self, recorded: Option<History>) -> CheckedRun {
        match recorded {
            Some(history) => self.criteria.judge(history),
            None => CheckedRun {
                history: History::default(),
                finding: Some(Finding::Stuck(Stuck { tasks: 1 })),
            },
        }
    }

    /// Returns whether the run fails even allowing for a 10 ms clock step and reordered waiters.
    fn is_conclusive(&self, run: &CheckedRun) -> bool {
        let mut lenient = self.criteria;
        lenient.options.slack.jitter_ns = lenient.options.slack.jitter_ns.max(10_000_000);
        lenient.options.policy = Policy { fifo: false, ..Policy::STRICT };

        matches!(run.finding, Some(Finding::Stuck(_)))
            || has_violation(&lenient.judge(run.history.clone()))
    }

    async fn shrink(
        &self,
        seed: u64,
        mut program: Program,
        mut failing_run: CheckedRun,
    ) -> Counterexample {
        let deadline = self.runtime.now() + SHRINK_BUDGET * self.factor.div_ceil(4);

        // Cycle through the candidates, until all of them have passed in a row.
        let mut index = 0;
        let mut passed_in_a_row = 0;
        while self.runtime.now() < deadline {
            let mut candidates = shrink_candidates(&program);
            if passed_in_a_row >= candidates.len() {
                break;
            }

            index %= candidates.len();
            let candidate = candidates.swap_remove(index);
            let run = self.run(&candidate).await;
            if has_violation(&run) {
                program = candidate;
                failing_run = run;
                passed_in_a_row = 0;
            } else {
                index += 1;
                passed_in_a_row += 1;
            }
        }

        Counterexample { seed, program, ran: failing_run, criteria: self.criteria }
    }
}

fn has_violation(run: &CheckedRun) -> bool {
    run.finding.as_ref().is_some_and(Finding::is_violation)
}

/// Measures the 75th percentile of the call latency, at the concurrency of the programs.
async fn measure_latency(clients: &[Arc<dyn LockBackend>]) -> Result<Duration> {
    let sample = async |client: &dyn LockBackend| {
        let id = client.runtime().lease_id();
        let start = client.runtime().now();
        let key = LockKey::new(format!("generated:{}", id.expose_hex()))?;
        client.try_acquire(&AcquireRequest::new(key.clone(), id, Ttl::new(TTL)?)).await?;
        client.release(&key, id).await?;
        Ok::<_, Error>(client.runtime().now().since(start) / 2)
    };

    let mut latencies = Vec::new();
    // The first round only warms up the connections.
    for _ in 0..2 {
        let samples = (0..CONCURRENCY).map(|number| sample(&*clients[number % clients.len()]));
        latencies = try_join_all(samples).await?;
    }

    latencies.sort_unstable();
    Ok(latencies[CONCURRENCY * 3 / 4])
}
