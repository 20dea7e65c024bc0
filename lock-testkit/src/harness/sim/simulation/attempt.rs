//! The inputs that a search varies from run to run.

use super::{Choices, FaultPlan, Sim};

/// The inputs of one run in a search. Unlike in a replay line, the choices are optional.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attempt {
    /// The seed.
    pub seed: u64,
    /// The fault plan.
    pub plan: FaultPlan,
    /// The choices to replay, or `None` to derive them from the seed.
    pub choices: Option<Choices>,
}

impl Attempt {
    /// Returns `sim` with these inputs.
    #[must_use]
    pub fn on(&self, mut sim: Sim) -> Sim {
        sim.seed = self.seed;
        sim.choices.clone_from(&self.choices);
        sim.plan(self.plan.clone())
    }
}
