//! Tests broken backends, and correct ones.

use std::{fmt, sync::Arc, thread};

use leasehold::{Runtime, VirtualClock};

use super::{BrokenBackend, Bug, FoundBy};
use leasehold_testkit::{
    __internal::{Profile, generate, on_virtual_time},
    suite::{Finding, Fixture, Program, Running, run_case},
};

/// The result of testing one broken backend.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The bug.
    pub bug: Bug,
    /// The check that caught the bug; `None` if no check did.
    pub caught_by: Option<String>,
    /// How many generated programs were needed, in the median of the hunts; `None` if no program
    /// caught the bug.
    pub median: Option<u64>,
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let median = self.median.map_or_else(|| "-".to_owned(), |median| median.to_string());
        let caught_by = self.caught_by.as_deref().unwrap_or("nothing");
        write!(f, "{:32} {:9} {caught_by:46} {median:>6}", self.bug.name(), self.bug.guarantee())
    }
}

/// The program that a hunt tries as its `number`th: three of [`Profile::Grid`], then one of
/// [`Profile::Latency`].
#[must_use]
pub fn nth_program(seed: u64, number: u64) -> (Profile, Program) {
    let profile = if number % 4 == 3 { Profile::Latency } else { Profile::Grid };
    (profile, generate(profile, seed.wrapping_add(number)))
}

/// Tests the backend with this bug by the check that the catalogue names. For
/// [`FoundBy::Programs`], that is `hunts` hunts with at most `programs` programs each. The bug
/// counts as caught if most hunts find it.
#[must_use]
pub fn put_to_the_test(bug: Bug, programs: u64, hunts: u64) -> Trial {
    match bug.found_by() {
        FoundBy::Case(name) => by_case(bug, name),
        FoundBy::Programs => by_programs(bug, programs, hunts),
    }
}

fn by_programs(bug: Bug, programs: u64, hunts: u64) -> Trial {
    let (median, caught_by) = median(hunts, |seed| first_caught(bug, seed, programs)).unzip();
    Trial { bug, caught_by, median }
}

/// The median of `hunts` hunts, each from its own seed: how many tries it took, and the check that
/// caught the bug. `None` if most hunts found nothing.
pub(super) fn median(
    hunts: u64,
    first_caught: impl Fn(u64) -> Option<(u64, String)>,
) -> Option<(u64, String)> {
    const APART: u64 = 1 << 32;
    let seeds = (0..hunts).map(|hunt| hunt.wrapping_mul(APART));
    let mut caught: Vec<_> = seeds.filter_map(first_caught).collect();
    caught.sort();
    // A hunt that found nothing counts as longer than any other.
    caught.into_iter().nth(usize::try_from(hunts / 2).unwrap_or(usize::MAX))
}

/// How many programs a hunt took, and the check that caught the bug.
fn first_caught(bug: Bug, seed: u64, programs: u64) -> Option<(u64, String)> {
    (0..programs).find_map(|number| {
        let (_, program) = nth_program(seed, number);
        let ran = on_virtual_time(&program, |runtime| BrokenBackend::with_bug(bug, runtime));
        let finding = ran.finding.filter(Finding::is_violation)?;
        Some((number + 1, finding.check()))
    })
}

fn by_case(bug: Bug, name: &str) -> Trial {
    let (runtime, clock) = Runtime::manual(0);
    let fixture = Started { backend: Arc::new(BrokenBackend::with_bug(bug, runtime)), clock };

    // A case starts a tokio runtime, and the caller may already be inside of one.
    let result = thread::scope(|scope| scope.spawn(|| run_case(&fixture, name)).join());
    Trial { bug, caught_by: result.is_err().then(|| format!("case {name}")), median: None }
}

/// A fixture for one case, whose backend is already started.
struct Started {
    backend: Arc<BrokenBackend>,
    clock: VirtualClock,
}

impl Fixture for Started {
    type Backend = Arc<BrokenBackend>;

    async fn start(&self) -> Running<Self::Backend> {
        Running::on_virtual_time(Arc::clone(&self.backend), self.clock.clone())
    }
}
