//! Looks for a program that a backend fails, and shrinks it.

use std::fmt;

use proptest::strategy::ValueTree;

use super::{
    judge::{CheckedRun, Finding},
    program::Program,
    reduce::reduce,
    strategy::{Profile, programs},
};
use crate::{history::History, report::Evidence, seeded};

/// Which programs a [`hunt`] tries.
#[derive(Clone, Debug)]
pub struct Hunt {
    /// The kind of the programs.
    pub profile: Profile,
    /// The seed of the first program. Each later program has the next seed.
    pub first: u64,
    /// How many programs are tried at most.
    pub programs: u64,
}

/// The result of a [`hunt`].
#[derive(Clone, Debug, Default)]
pub struct SearchResult {
    /// How many programs were run.
    pub programs: u64,
    /// The counters over the histories of all programs.
    pub evidence: Evidence,
    /// The first program that failed, which ended the hunt.
    pub failure: Option<Box<Failure>>,
}

/// A program that a backend fails. `Display` says what is wrong, and prints the program as text
/// that can be parsed again.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The profile of the program that failed first.
    pub profile: Profile,
    /// The seed of the program that failed first.
    pub seed: u64,
    /// The program that failed first.
    pub first: Program,
    /// The smallest program found that fails too.
    pub program: Program,
    /// What is wrong with the run of the smallest program.
    pub finding: Finding,
    /// The history of the smallest program.
    pub history: History,
    /// Whether the first program failed again when it was run again. If not, nothing was shrunk,
    /// and the finding and the history are those of the first run. Then the backend depends on more
    /// than its seed and its clock, or the failure needs luck.
    pub repeats: bool,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.finding)?;
        writeln!(f, "program: {}", self.program)?;
        write!(f, "found as {}:{}", self.profile, self.seed)?;
        if !self.repeats {
            write!(f, "\nit did not fail again: the program is as it was found")?;
        }
        Ok(())
    }
}

/// How many smaller programs are tried at most, by each of two ways to shrink.
const SHRINKS: u32 = 5_000;

/// Makes the program of a seed. One version of this crate makes the same program on every machine.
#[must_use]
pub fn generate(profile: Profile, seed: u64) -> Program {
    tree(profile, seed).map_or_else(Program::default, |tree| tree.current())
}

/// Runs program after program until one fails. `run` must run a program on the backend and judge
/// it.
pub fn hunt(hunt: &Hunt, mut run: impl FnMut(&Program) -> CheckedRun) -> SearchResult {
    let mut hunted = SearchResult::default();
    for seed in (0..hunt.programs).map(|number| hunt.first.wrapping_add(number)) {
        let program = generate(hunt.profile, seed);
        let CheckedRun { history, finding } = run(&program);
        hunted.evidence += Evidence::of(&history);
        hunted.programs += 1;
        if let Some(finding) = finding {
            let failure = shrink(hunt.profile, seed, &mut run).unwrap_or_else(|| Failure {
                profile: hunt.profile,
                seed,
                first: program.clone(),
                program,
                finding,
                history,
                repeats: false,
            });
            hunted.failure = Some(Box::new(failure));
            break;
        }
    }
    hunted
}

/// Makes the program of this seed as small as possible while it still fails. `None` if it does not
/// fail (any more).
pub fn shrink(
    profile: Profile,
    seed: u64,
    mut run: impl FnMut(&Program) -> CheckedRun,
) -> Option<Failure> {
    let tree = tree(profile, seed)?;
    let first = tree.current();
    let ran = run(&first);
    let mut failed = (first.clone(), ran.finding?, ran.history);
    // Only a failure of the same check counts.
    let check = failed.1.check();
    let mut fails = |program: &Program| {
        let ran = run(program);
        let same = ran.finding.filter(|found| found.check() == check);
        let fails = same.is_some();
        if let Some(found) = same {
            failed = (program.clone(), found, ran.history);
        }
        fails
    };
    let (mut smallest, mut tries) = (first.clone(), 0..SHRINKS);
    seeded::simplify(tree, |smaller| {
        tries.next()?;
        let so = fails(&smaller);
        if so {
            smallest = smaller;
        }
        Some(so)
    });
    reduce(smallest, SHRINKS, &mut fails);
    let (program, finding, history) = failed;
    Some(Failure { profile, seed, first, program, finding, history, repeats: true })
}

fn tree(profile: Profile, seed: u64) -> Option<impl ValueTree<Value = Program>> {
    // The strategy has no filter, so it always makes a value.
    seeded::tree(&programs(profile), seed)
}
