//! Shrinks a run that fails.

use proptest::strategy::ValueTree;

use super::{Choices, FaultPlan, Finding, Run};
use crate::seeded;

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
    check: String,
    attempt: Rerun<'a, T, X>,
}

/// Shrinks the current value of this tree, in at most `most` tries: first to fewer and simpler
/// parts, then to fewer choices other than 0, until nothing can be left out. `run` and `extra` are
/// what `attempt` returned for that value.
pub(crate) fn shrink<'a, T: Parts, X>(
    tree: impl ValueTree<Value = T>,
    (mut run, extra): (Run, X),
    most: u32,
    attempt: Rerun<'a, T, X>,
) -> Smallest<'a, T, X> {
    let parts = tree.current();
    // What a thread does can't be repeated, and may take long in real time.
    let repeats = run.finding() != Some(&Finding::Thread) && {
        let (again, _) = attempt(&parts, Some(run.replay.choices.clone()));
        run.is_repeated_by(&again)
    };
    // Only a failure of the same check counts.
    let check = run.finding().map(Finding::check).unwrap_or_default();
    let mut smallest = Smallest { parts, run, extra, tried: 0, most, check, attempt };
    if repeats {
        smallest.simplify(tree);
    }
    smallest
}

impl<T: Parts, X> Smallest<'_, T, X> {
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
            self.check = deadlock.check();
        }
        let fails = run.finding().is_some_and(|finding| finding.check() == self.check);
        if fails {
            (self.parts, self.run, self.extra) = (parts, run, extra);
        }
        fails
    }

    /// Whether these parts fail in the same way with every choice 0, with the choices of the
    /// smallest run so far, or with those of the seed.
    fn fails_somehow(&mut self, parts: &T) -> bool {
        let ways = [Some(Choices::default()), Some(self.run.replay.choices.clone()), None];
        ways.into_iter().any(|choices| self.fails(parts.clone(), choices))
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
