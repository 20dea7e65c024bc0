//! Searches for a random program that fails on a backend, and shrinks it.

use std::fmt;

use leasehold_testkit::{
    __internal::{Profile, generate, programs, reduce, simplify, tree},
    history::{Evidence, History},
    suite::{CheckedRun, Finding, Program},
};
use proptest::strategy::ValueTree as _;

/// Which programs a [`hunt`] tries.
#[derive(Clone, Debug)]
pub struct Hunt {
    /// The family of programs.
    pub profile: Profile,
    /// The first of the consecutive seeds.
    pub first: u64,
    /// The maximum number of programs.
    pub programs: u64,
}

/// The result of a [`hunt`].
#[derive(Clone, Debug, Default)]
pub struct SearchResult {
    /// How many programs were run.
    pub programs: u64,
    /// What the programs exercised, in total.
    pub evidence: Evidence,
    /// The first failure, at which the search stopped.
    pub failure: Option<Box<Failure>>,
}

/// A failing program. It displays as the finding, followed by the program in parseable form.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The profile of the original program.
    pub profile: Profile,
    /// The seed of the original program.
    pub seed: u64,
    /// The original program, before shrinking.
    pub first: Program,
    /// The smallest failing program found.
    pub program: Program,
    /// Why the smallest program failed.
    pub finding: Finding,
    /// The history of the smallest program.
    pub history: History,
    /// Whether the failure could be reproduced. If not, the backend is not deterministic, nothing
    /// was shrunk, and `finding` and `history` are those of the original run.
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

/// The maximum number of candidates in each of the two phases of shrinking.
const MAX_SHRINK_ATTEMPTS: u32 = 5_000;

/// Tries programs until one fails. `run` must execute a program and check its history.
pub fn hunt(hunt: &Hunt, mut run: impl FnMut(&Program) -> CheckedRun) -> SearchResult {
    let mut result = SearchResult::default();
    for seed in (0..hunt.programs).map(|number| hunt.first.wrapping_add(number)) {
        let program = generate(hunt.profile, seed);
        let CheckedRun { history, finding } = run(&program);
        result.evidence += Evidence::of(&history);
        result.programs += 1;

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
            result.failure = Some(Box::new(failure));
            break;
        }
    }
    result
}

/// Shrinks the program of `seed` as far as it still fails. Returns `None` if it does not fail.
pub fn shrink(
    profile: Profile,
    seed: u64,
    mut run: impl FnMut(&Program) -> CheckedRun,
) -> Option<Failure> {
    let tree = tree(&programs(profile), seed)?;
    let first = tree.current();
    let CheckedRun { history, finding } = run(&first);
    let mut failure = Failure {
        profile,
        seed,
        first: first.clone(),
        program: first.clone(),
        finding: finding?,
        history,
        repeats: true,
    };

    // A candidate counts only if it fails the same check. It then replaces the recorded failure.
    let check = failure.finding.check();
    let mut try_candidate = |program: &Program| {
        let CheckedRun { history, finding } = run(program);
        let Some(finding) = finding.filter(|finding| finding.check() == check) else {
            return false;
        };

        failure.program = program.clone();
        failure.finding = finding;
        failure.history = history;
        true
    };

    // Let proptest shrink first, and continue from its result with our own edits.
    let mut smallest = first;
    let mut attempts = 0..MAX_SHRINK_ATTEMPTS;
    simplify(tree, |candidate| {
        attempts.next()?;
        let still_fails = try_candidate(&candidate);
        if still_fails {
            smallest = candidate;
        }
        Some(still_fails)
    });
    reduce(smallest, MAX_SHRINK_ATTEMPTS, &mut try_candidate);

    Some(failure)
}
