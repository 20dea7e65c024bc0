//! Shrinks a run that fails.

use proptest::strategy::ValueTree;

use super::{Choices, FaultPlan, Finding, Run};
use crate::seeded;

/// How the panic of a client begins that has waited for a real database in vain.
pub(crate) const NO_REAL_ANSWER: &str = "the simulation can't get the database's answer";

/// How often a run is repeated to see whether chance decides its failure.
const REPETITIONS: usize = 4;

/// What a run is made from, besides its seed and its choices. It has parts that can be left out.
pub(crate) trait Parts: Clone {
    /// A copy without the part at index `place`; `None` if there is no such part.
    fn without(&self, place: usize) -> Option<Self>;
}

impl Parts for FaultPlan {
    fn without(&self, place: usize) -> Option<Self> {
        let mut less = self.clone();
        (place < less.faults.len()).then(|| less.faults.remove(place))?;
        Some(less)
    }
}

/// Runs these parts again, with these choices or, for `None`, with those of the seed.
type Rerun<'a, T, X> = &'a mut dyn FnMut(&T, Option<Choices>) -> (Run, X);

/// The smallest run found so far that fails in the same way as the first.
pub(crate) struct Smallest<'a, T, X> {
    pub(crate) parts: T,
    pub(crate) run: Run,
    /// What `attempt` returned beside the run.
    pub(crate) extra: X,
    /// How many smaller runs were tried. At most `most` are.
    pub(crate) tried: u32,
    most: u32,
    /// What is wrong. Only a failure of the same check counts.
    flaw: Option<Finding>,
    /// Whether repeated runs were the same in every detail. A hash map or a random id ends that.
    is_exact: bool,
    /// How many words at the start of the check's error were the same in all repeated runs.
    stable_words: usize,
    attempt: Rerun<'a, T, X>,
}

/// Shrinks the current value of this tree, in at most `most` tries: first to fewer and simpler
/// parts, then to fewer choices other than 0, until nothing can be left out. `run` and `extra` are
/// what `attempt` returned for that value.
pub(crate) fn shrink<'a, T: Parts, X>(
    tree: impl ValueTree<Value = T>,
    (run, extra): (Run, X),
    most: u32,
    attempt: Rerun<'a, T, X>,
) -> Smallest<'a, T, X> {
    let parts = tree.current();
    let flaw = run.finding().cloned();
    let mut smallest = Smallest {
        parts,
        run,
        extra,
        tried: 0,
        most,
        flaw,
        is_exact: true,
        stable_words: usize::MAX,
        attempt,
    };
    if smallest.flaw.as_ref().is_some_and(takes_real_time) {
        return smallest;
    }
    let mut repeats = (0..REPETITIONS).any(|_| smallest.fails_again());
    if repeats {
        smallest.simplify(tree);
        repeats = smallest.is_exact || (0..REPETITIONS).all(|_| smallest.fails_again());
    }
    if !repeats {
        smallest.run.note_unrepeatable();
    }
    smallest
}

impl<T: Parts, X> Smallest<'_, T, X> {
    /// Whether the smallest run fails in the same way when it is repeated.
    fn fails_again(&mut self) -> bool {
        let (again, _) = (self.attempt)(&self.parts, Some(self.run.replay.choices.clone()));
        self.is_exact &= again.trace == self.run.trace && again.findings == self.run.findings;
        if let Some((Finding::Failed(first), Finding::Failed(this))) =
            self.flaw.as_ref().zip(again.finding())
            && plain_words(first).ne(plain_words(this))
        {
            let same = plain_words(first).zip(plain_words(this)).take_while(|(a, b)| a == b);
            self.stable_words = self.stable_words.min(same.count());
        }
        self.has_the_flaw(&again)
    }

    /// Whether this run fails the same check as the first.
    fn has_the_flaw(&self, run: &Run) -> bool {
        match self.flaw.as_ref().zip(run.finding()) {
            Some((Finding::Failed(first), Finding::Failed(this))) if !self.is_exact => {
                let stable = |sentence| plain_words(sentence).take(self.stable_words);
                stable(first).eq(stable(this))
            }
            both => both.is_some_and(|(first, this)| first.check() == this.check()),
        }
    }

    fn simplify(&mut self, tree: impl ValueTree<Value = T>) {
        // First with every choice 0: if the run still fails, its parts alone explain the failure.
        self.fails(self.parts.clone(), Some(Choices::default()));
        seeded::simplify(tree, |parts| {
            (self.tried < self.most).then(|| self.fails_somehow(&parts))
        });
        // Once one thing is left out, another may no longer be needed.
        while self.leave_out() || self.choose_plainly() {}
    }

    /// Runs these parts with these choices, and returns whether the run fails in the same way as
    /// the first. If so, it becomes the smallest so far.
    fn fails(&mut self, parts: T, choices: Option<Choices>) -> bool {
        if self.tried >= self.most {
            return false;
        }
        self.tried += 1;
        let (run, extra) = (self.attempt)(&parts, choices.map(Choices::with_waits_that_go_on));
        // No deadlock is looked for under a plan with heavy faults, even if none of them happens.
        if let Some(deadlock @ Finding::Deadlock { .. }) = run.finding()
            && self.run.missed.len() == self.run.replay.plan.faults.len()
        {
            self.flaw = Some(deadlock.clone());
        }
        let fails = self.has_the_flaw(&run);
        if fails {
            (self.parts, self.run, self.extra) = (parts, run, extra);
        }
        fails
    }

    /// Whether these parts fail in the same way with every choice 0, with the choices of the
    /// smallest run so far, or with those of the seed.
    fn fails_somehow(&mut self, parts: &T) -> bool {
        let smallest = self.run.replay.choices.clone();
        self.fails(parts.clone(), Some(Choices::default()))
            || smallest.unusual() > 0 && self.fails(parts.clone(), Some(smallest))
            || self.fails(parts.clone(), None)
    }

    /// Leaves out every part that the failure does not need. Returns whether there was one.
    fn leave_out(&mut self) -> bool {
        let (mut any, mut place) = (false, 0);
        while let Some(less) = self.parts.without(place) {
            if self.fails_somehow(&less) {
                any = true;
            } else {
                place += 1;
            }
        }
        any
    }

    /// Sets ever shorter ranges of the choices to 0. Returns whether fewer choices other than 0 are
    /// left.
    fn choose_plainly(&mut self) -> bool {
        let before = self.run.replay.choices.unusual();
        let mut stretch = self.run.replay.choices.numbers().len();
        while stretch > 0 && self.tried < self.most {
            let mut from = 0;
            while from < self.run.replay.choices.numbers().len() && self.tried < self.most {
                let plainer = self.run.replay.choices.plain_in(from, from + stretch);
                if plainer != self.run.replay.choices {
                    self.fails(self.parts.clone(), Some(plainer));
                }
                from += stretch;
            }
            stretch /= 2;
        }
        self.run.replay.choices.unusual() < before
    }
}

/// The words of a sentence before its first colon, and before anything that may be a random value.
fn plain_words(sentence: &str) -> impl Iterator<Item = &str> {
    let head = sentence.split(':').next().unwrap_or_default();
    head.split_whitespace().take_while(|word| word.chars().all(char::is_alphabetic))
}

/// Whether each run with this finding may take so long that hundreds of them would seem to hang.
fn takes_real_time(finding: &Finding) -> bool {
    match finding {
        Finding::Panicked { message, .. } => message.starts_with(NO_REAL_ANSWER),
        _ => *finding == Finding::Thread,
    }
}
