//! Looks for a plan that breaks the subject.

use proptest::{
    collection::vec,
    prop_oneof,
    strategy::{BoxedStrategy, Just, Strategy, ValueTree},
};

use super::{
    Case, Failure, Harness, Subject,
    aim::{aimed_plans, slow_plans},
    everyday::{cancellations, traffic},
    shrink::{Generated, shrink},
    tally::Tally,
    unfenced::brief,
};
use crate::{
    generate::mix,
    seeded,
    sim::{ASK, FaultPlan, Kinds},
};

/// The result of [`Harness::hunt`].
#[derive(Clone, Debug)]
#[must_use]
pub struct SearchResult<Op, Out> {
    /// How many seeds were run, including the one that failed. Each seed has three plans: one of
    /// aimed faults; one in which users think, the store is slow and answers get lost; and one in
    /// which requests overlap and are dropped.
    pub plans: u64,
    /// In how many runs a check gave up without a verdict.
    pub undecided: u64,
    /// What the hunt never tried, one sentence each, with what to change. The subject has passed if
    /// there is no failure and no gap.
    pub gaps: Vec<String>,
    /// The first case that failed, after shrinking.
    pub failure: Option<Box<Failure<Op, Out>>>,
}

impl<S: Subject> Harness<S> {
    /// The operations of a seed and its plan of aimed faults. One version of this crate makes the
    /// same ones on every machine.
    #[must_use]
    pub fn case(&self, seed: u64) -> Case<S::Op> {
        case(seed, self.tree(seed, self.aimed()).map(|tree| tree.current()))
    }

    /// Runs the plans of this many seeds, from `first` on, until one breaks the subject. Then
    /// shrinks that case: first to fewer and simpler faults and operations, then to fewer choices
    /// other than 0, until no fault and no operation can be left out.
    pub fn hunt(&self, first: u64, plans: u64) -> SearchResult<S::Op, S::Out> {
        let mut tally = Tally::default();
        let mut failure = None;
        for number in 0..plans {
            let seed = first.wrapping_add(number);
            let trees = [
                self.tree(seed, self.aimed()),
                self.tree(mix(seed), self.slow()),
                self.tree(mix(mix(seed)), self.busy()),
            ];
            if trees.iter().all(Option::is_none) {
                tally.refused += 1;
                continue;
            }
            tally.plans += 1;
            failure = trees.into_iter().flatten().find_map(|tree| {
                let tried = self.run(&case(seed, Some(tree.current())));
                tally.add(&tried.run);
                (!tried.run.is_ok()).then(|| Box::new(shrink(self, seed, tree, tried)))
            });
            if failure.is_some() {
                break;
            }
        }
        let gaps = tally.gaps(self.points, self.sim.lease_ttl(), !self.unfenced && self.faults > 0);
        SearchResult { plans: tally.plans, undecided: tally.undecided, gaps, failure }
    }

    /// For tests: passes if no plan of the first `plans` seeds breaks the subject, and if the plans
    /// tried what matters.
    ///
    /// Some hundred seeds are enough for that. If your service is used in a way in which no lease
    /// can end under its holder, call [`hunt`](Self::hunt) instead, and look at the
    /// [gaps](SearchResult::gaps) that matter to you.
    ///
    /// # Panics
    /// With the report if a plan breaks the subject; its last line is the path of the report as a
    /// web page, in the folder for temporary files. Otherwise with what was never tried: if no
    /// lease was granted, no lease ran out while a client had it, no client reached one of
    /// [`Subject::POINTS`], or a check gave up without a verdict.
    pub fn check(&self, plans: u64) {
        let SearchResult { plans, gaps, failure, .. } = self.hunt(0, plans);
        if let Some(failure) = failure {
            match failure.write_page() {
                Ok(path) => panic!("{failure}\npage: {}", path.display()),
                Err(error) => panic!("{failure}\npage: not written, {error}"),
            }
        }
        assert!(
            gaps.is_empty(),
            "{plans} plans passed, but prove little:\n- {}",
            gaps.join("\n- ")
        );
    }

    /// Plans that strike between a check and the work that the check should protect.
    /// [`case`](Self::case) returns one of them.
    fn aimed(&self) -> BoxedStrategy<FaultPlan> {
        let kinds = if self.unfenced { Kinds::Survivable } else { self.kinds };
        aimed_plans(kinds, self.clients, self.faults, self.points).boxed()
    }

    /// Plans in which users, clients and the store take their time.
    fn slow(&self) -> BoxedStrategy<FaultPlan> {
        slow_plans(self.clients, self.operations, self.faults, self.points).boxed()
    }

    /// Plans in which accesses take time and requests overlap: alone, with dropped requests, or
    /// with aimed faults.
    fn busy(&self) -> BoxedStrategy<FaultPlan> {
        let asks = !self.points.contains(&ASK);
        let dropped = if asks && self.cancellations && self.faults > 0 {
            cancellations(self.clients, self.faults).boxed()
        } else {
            Just(FaultPlan::NONE).boxed()
        };
        let traffic = traffic(self.clients, if asks && self.overlaps { 3 } else { 0 });
        (traffic, prop_oneof![Just(FaultPlan::NONE), dropped, self.aimed()])
            .prop_map(|(traffic, plan)| FaultPlan { faults: [traffic, plan.faults].concat() })
            .boxed()
    }

    fn tree(
        &self,
        seed: u64,
        plans: BoxedStrategy<FaultPlan>,
    ) -> Option<impl ValueTree<Value = Generated<S::Op>>> {
        let ttl = self.sim.lease_ttl();
        let plans = if self.unfenced {
            plans.prop_map(move |plan| brief(plan, ttl)).boxed()
        } else {
            plans
        };
        let clients = usize::try_from(self.clients).unwrap_or(1);
        let programs = vec(vec(self.subject.operations(), 1..=self.operations), clients);
        // Only a filter of the user's strategy can reject every value. Then this seed has no plan.
        seeded::tree(&(plans, programs), seed)
    }
}

fn case<Op>(seed: u64, generated: Option<(FaultPlan, Vec<Vec<Op>>)>) -> Case<Op> {
    let (plan, programs) = generated.unwrap_or_default();
    Case { seed, plan, choices: None, programs }
}
