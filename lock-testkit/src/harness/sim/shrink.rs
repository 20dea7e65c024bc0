//! Shrinks a failing run to a minimal one that fails the same check.
//!
//! A large input is first cut to its earliest requests, and proptest's value tree simplifies what
//! is left. Two greedy passes then alternate until neither makes progress: one removes single
//! parts, and the other zeroes ranges of choices, as in delta debugging.

use proptest::strategy::ValueTree;

use crate::{
    harness::sim::{Attempt, Choices, FaultPlan, Finding, Run},
    seeded,
};

/// The prefix of the panic message of a client that got no response from a real database.
pub(crate) const NO_DB_RESPONSE: &str = "the simulation can't get the database's answer";

/// How often a run is replayed to tell whether its failure is reproducible.
const REPLAYS: usize = 4;

/// An input with at most this many requests is cheap enough to shrink without cutting it first.
const FEW_REQUESTS: usize = 32;

/// The input of a run, apart from its seed and choices, as a list of removable parts.
pub(crate) trait Parts: Clone {
    /// Returns a copy without the part at `index`, or `None` if there is no such part.
    fn without(&self, index: usize) -> Option<Self>;

    /// Returns a copy with only the earliest `requests`, or `None` if there are no others.
    fn cut_to(&self, _requests: usize) -> Option<Self> {
        None
    }
}

impl Parts for FaultPlan {
    fn without(&self, index: usize) -> Option<Self> {
        let mut smaller = self.clone();
        (index < smaller.faults.len()).then(|| smaller.faults.remove(index))?;
        Some(smaller)
    }
}

/// Runs an input with the given choices, or with those of the seed for `None`.
type Rerun<'a, T, X> = &'a mut dyn FnMut(&T, Option<Choices>) -> (Run, X);

/// The smallest run found so far that fails in the same way as the first.
pub(crate) struct Smallest<'a, T, X> {
    pub(crate) parts: T,
    pub(crate) run: Run,
    /// What `rerun` returned along with the run.
    pub(crate) extra: X,
    /// How many candidates have been run.
    pub(crate) tried: u32,
    max_runs: u32,
    /// The failure to preserve. A candidate must fail the same check.
    target: Option<Finding>,
    /// Whether all replays were identical. Hash map order or a random id can make them differ.
    is_deterministic: bool,
    /// How many leading words of the failure message were the same in all replays.
    stable_words: usize,
    rerun: Rerun<'a, T, X>,
}

/// Shrinks the current value of `tree`, trying at most `max_runs` candidates. `run` and `extra` are
/// the result of running that value.
pub(crate) fn shrink<'a, T: Parts, X>(
    tree: impl ValueTree<Value = T>,
    (run, extra): (Run, X),
    max_runs: u32,
    rerun: Rerun<'a, T, X>,
) -> Smallest<'a, T, X> {
    let parts = tree.current();
    let target = run.finding().cloned();
    let mut smallest = Smallest {
        parts,
        run,
        extra,
        tried: 0,
        max_runs,
        target,
        is_deterministic: true,
        stable_words: usize::MAX,
        rerun,
    };
    if smallest.target.as_ref().is_some_and(takes_real_time) {
        return smallest;
    }

    let mut reproduces = (0..REPLAYS).any(|_| smallest.replay());
    if reproduces {
        smallest.simplify(tree);
        reproduces = smallest.is_deterministic || (0..REPLAYS).all(|_| smallest.replay());
    }
    if !reproduces {
        smallest.run.mark_unrepeatable();
    }
    smallest
}

/// Shrinks the plan in `tree`, whose run has `failed`. `run` simulates each candidate.
pub fn shrink_plan(
    tree: impl ValueTree<Value = FaultPlan>,
    failed: Run,
    max_runs: u32,
    mut run: impl FnMut(&Attempt) -> Run,
) -> Run {
    let seed = failed.replay.seed;
    let mut rerun =
        |plan: &FaultPlan, choices| (run(&Attempt { seed, plan: plan.clone(), choices }), ());
    shrink(tree, (failed, ()), max_runs, &mut rerun).run
}

impl<T: Parts, X> Smallest<'_, T, X> {
    /// Replays the smallest run, records any nondeterminism, and returns whether it fails in the
    /// same way.
    fn replay(&mut self) -> bool {
        let (replayed, _) = (self.rerun)(&self.parts, Some(self.run.replay.choices.clone()));
        self.is_deterministic &=
            replayed.trace == self.run.trace && replayed.findings == self.run.findings;

        if let Some((Finding::Failed(first), Finding::Failed(current))) =
            self.target.as_ref().zip(replayed.finding())
            && leading_words(first).ne(leading_words(current))
        {
            let same = leading_words(first).zip(leading_words(current)).take_while(|(a, b)| a == b);
            self.stable_words = self.stable_words.min(same.count());
        }

        self.matches_target(&replayed)
    }

    /// Whether this run fails the same check as the first.
    fn matches_target(&self, run: &Run) -> bool {
        match self.target.as_ref().zip(run.finding()) {
            Some((Finding::Failed(first), Finding::Failed(current))) if !self.is_deterministic => {
                let stable = |message| leading_words(message).take(self.stable_words);
                stable(first).eq(stable(current))
            }
            both => both.is_some_and(|(first, current)| first.check() == current.check()),
        }
    }

    fn simplify(&mut self, tree: impl ValueTree<Value = T>) {
        // First with every choice 0: if the run still fails, its parts alone explain the failure.
        self.try_candidate(self.parts.clone(), Some(Choices::default()));

        // The tree removes one request per run, which takes quadratic time on the whole input.
        let requests = self.cut();
        seeded::simplify(tree, |parts| {
            let parts = parts.cut_to(requests).unwrap_or(parts);
            (self.tried < self.max_runs).then(|| self.try_parts(&parts))
        });

        // Each removal can make another one possible.
        while self.remove_parts() || self.zero_choices() {}
    }

    /// Doubles a number of requests until the earliest that many fail in the same way, or there are
    /// no others. Returns that number.
    fn cut(&mut self) -> usize {
        let mut requests = FEW_REQUESTS;
        while let Some(shorter) = self.parts.cut_to(requests)
            && !self.try_parts(&shorter)
        {
            requests *= 2;
        }
        requests
    }

    /// Runs a candidate, and keeps it if it fails in the same way. Returns whether it did.
    fn try_candidate(&mut self, parts: T, choices: Option<Choices>) -> bool {
        if self.tried >= self.max_runs {
            return false;
        }

        self.tried += 1;
        let (run, extra) = (self.rerun)(&parts, choices);

        // A plan with heavy faults disables deadlock detection, even if none of them is injected. A
        // deadlock that appears once they are removed is the real failure.
        if let Some(deadlock @ Finding::Deadlock { .. }) = run.finding()
            && self.run.missed.len() == self.run.replay.plan.faults.len()
        {
            self.target = Some(deadlock.clone());
        }

        let fails = self.matches_target(&run);
        if fails {
            self.parts = parts;
            self.run = run;
            self.extra = extra;
        }
        fails
    }

    /// Tries `parts` with all-zero choices, with the best choices so far, and with those of the
    /// seed. Returns whether any of these runs was kept.
    fn try_parts(&mut self, parts: &T) -> bool {
        let smallest = self.run.replay.choices.clone();
        self.try_candidate(parts.clone(), Some(Choices::default()))
            || smallest.unusual() > 0 && self.try_candidate(parts.clone(), Some(smallest))
            || self.try_candidate(parts.clone(), None)
    }

    /// Removes every part that the failure does not need. Returns whether any was removed.
    fn remove_parts(&mut self) -> bool {
        let mut has_shrunk = false;
        let mut index = 0;
        while let Some(smaller) = self.parts.without(index) {
            if self.try_parts(&smaller) {
                has_shrunk = true;
            } else {
                index += 1;
            }
        }
        has_shrunk
    }

    /// Zeroes ever shorter ranges of the choices. Returns whether fewer non-zero choices remain.
    fn zero_choices(&mut self) -> bool {
        let before = self.run.replay.choices.unusual();

        let mut width = self.run.replay.choices.numbers().len();
        while width > 0 && self.tried < self.max_runs {
            let mut from = 0;
            while from < self.run.replay.choices.numbers().len() && self.tried < self.max_runs {
                let zeroed = self.run.replay.choices.plain_in(from, from + width);
                if zeroed != self.run.replay.choices {
                    self.try_candidate(self.parts.clone(), Some(zeroed));
                }
                from += width;
            }
            width /= 2;
        }

        self.run.replay.choices.unusual() < before
    }
}

/// The words of a message before its first colon, and before anything that may be a random value.
fn leading_words(message: &str) -> impl Iterator<Item = &str> {
    let head = message.split(':').next().unwrap_or_default();
    head.split_whitespace().take_while(|word| word.chars().all(char::is_alphabetic))
}

/// Whether each run with this finding may take so long that hundreds of them would seem to hang.
fn takes_real_time(finding: &Finding) -> bool {
    match finding {
        Finding::Panicked { message, .. } => message.starts_with(NO_DB_RESPONSE),
        _ => *finding == Finding::Thread,
    }
}
