//! Property-based search for a fault plan under which a run fails.

use std::fmt;

use leasehold_testkit::{
    __internal::{Attempt, plans, shrink_plan, tree},
    harness::{FaultPlan, Finding, Kinds, Run, SimReplay},
};
use proptest::strategy::ValueTree;

/// Which fault plans [`hunt_plans`] tries.
#[derive(Clone, Copy, Debug)]
pub struct PlanHunt {
    /// Which kinds of faults the plans have.
    pub kinds: Kinds,
    /// How many clients plans may target.
    pub clients: u32,
    /// The names of the [points](leasehold_testkit::harness::Node::point) that plans may target.
    pub points: &'static [&'static str],
    /// The maximum number of faults in a plan.
    pub faults: usize,
    /// The seed of the first plan. Each later plan has the next seed.
    pub first: u64,
    /// The maximum number of plans to try.
    pub plans: u64,
}

impl Default for PlanHunt {
    /// A thousand plans of up to four faults of every kind for three clients, without points.
    fn default() -> Self {
        Self { kinds: Kinds::All, clients: 3, points: &[], faults: 4, first: 0, plans: 1_000 }
    }
}

impl PlanHunt {
    /// Generates the plan of a seed.
    pub(crate) fn plan(&self, seed: u64) -> FaultPlan {
        self.tree(seed).map_or(FaultPlan::NONE, |tree| tree.current())
    }

    fn tree(&self, seed: u64) -> Option<impl ValueTree<Value = FaultPlan> + use<>> {
        // The strategy has no filter, so it always makes a value.
        tree(&plans(self.kinds, self.clients, self.faults, self.points), seed)
    }
}

/// The result of [`hunt_plans`].
#[derive(Clone, Debug)]
pub struct PlanSearchResult {
    /// How many plans were run, including the one that failed.
    pub plans: u64,
    /// The first plan that failed, after shrinking.
    pub failure: Option<Box<PlanFailure>>,
}

/// A failing plan, before and after shrinking.
#[derive(Clone, Debug)]
pub struct PlanFailure {
    /// The first run that failed, before shrinking.
    pub first: SimReplay,
    /// The check that failed.
    pub finding: Finding,
    /// The smallest run found that fails in the same way.
    pub run: Run,
}

impl fmt::Display for PlanFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.finding)?;
        writeln!(f, "plan: {}", self.run.replay.plan)?;
        writeln!(f, "replay: {}", self.run.replay)?;
        write!(f, "before shrinking: {}", self.first)
    }
}

/// Generates the plan of a seed. With the same `Cargo.lock`, it is the same on every 64-bit
/// machine.
#[must_use]
pub fn generate_plan(
    seed: u64,
    kinds: Kinds,
    clients: u32,
    faults: usize,
    points: &'static [&'static str],
) -> FaultPlan {
    PlanHunt { kinds, clients, points, faults, ..PlanHunt::default() }.plan(seed)
}

/// Runs generated plans until one fails, and shrinks it: first to fewer and simpler faults, then to
/// fewer non-zero choices.
///
/// `run` gets an [`Attempt`], and must simulate it with [`Attempt::on`].
pub fn hunt_plans(hunt: &PlanHunt, mut run: impl FnMut(&Attempt) -> Run) -> PlanSearchResult {
    for number in 0..hunt.plans {
        let seed = hunt.first.wrapping_add(number);
        let Some(tree) = hunt.tree(seed) else { continue };
        let attempt = Attempt { seed, plan: tree.current(), choices: None };
        let result = run(&attempt);

        if let Some(finding) = result.finding().cloned() {
            let first = result.replay.clone();
            let run = shrink_plan(tree, result, MAX_SHRINK_RUNS, run);

            let finding = run.finding().cloned().unwrap_or(finding);
            let failure = PlanFailure { first, finding, run };
            return PlanSearchResult { plans: number + 1, failure: Some(Box::new(failure)) };
        }
    }

    PlanSearchResult { plans: hunt.plans, failure: None }
}

/// The maximum number of runs spent on shrinking.
const MAX_SHRINK_RUNS: u32 = 2_000;
