//! Tests holders with a bug.

use std::{fmt, sync::Arc};

use leasehold::LockKey;

use super::{
    FacadeBug, Holder,
    store::Store,
    work::{Client, POINTS, ttl},
};
use crate::{
    broken::trial::median,
    plans::{PlanHunt, PlanSearchResult, hunt_plans},
};
use leasehold_testkit::{
    __internal::Attempt,
    harness::{Kinds, Run, Sim},
};

/// The plans that are tried: up to four faults for three clients, of the kinds under which every
/// guarantee must hold.
pub const FACADE_PLANS: PlanHunt = PlanHunt {
    kinds: Kinds::Survivable,
    clients: 3,
    points: &POINTS,
    faults: 4,
    first: 0,
    plans: 1_000,
};

/// Simulates three clients with this bug, or without any, on a correct backend.
///
/// ```
/// use leasehold_selftest::broken::facade::{FacadeBug, simulate_facade};
/// use leasehold_testkit::__internal::Attempt;
///
/// let plan = "pause holder for 2 ttl before check".parse()?;
/// let attempt = Attempt { plan, ..Attempt::default() };
/// assert!(simulate_facade(None, &attempt).is_ok());
/// assert!(!simulate_facade(Some(FacadeBug::ValidityByTimer), &attempt).is_ok());
/// # Ok::<(), leasehold_testkit::harness::ParsePlanError>(())
/// ```
pub fn simulate_facade(bug: Option<FacadeBug>, attempt: &Attempt) -> Run {
    let store = Arc::new(Store::default());
    let sim = Sim::new(0).clients(FACADE_PLANS.clients).ttl(ttl().get());
    attempt.on(sim).run(|node| {
        let store = Arc::clone(&store);
        async move {
            let own = LockKey::new(format!("job of client {}", node.number()));
            let (Ok(key), Ok(own)) = (LockKey::new("job"), own) else { return };
            let holder = Holder::new(&node, bug, ttl());
            Client { node, holder, key, own, store }.work().await;
        }
    })
}

/// Looks for a plan that shows this bug, and shrinks it.
pub fn hunt_facade_bug(bug: FacadeBug, hunt: &PlanHunt) -> PlanSearchResult {
    hunt_plans(hunt, |attempt| simulate_facade(Some(bug), attempt))
}

/// The result of testing one holder.
#[derive(Clone, Debug)]
pub struct FacadeTrial {
    /// The bug.
    pub bug: FacadeBug,
    /// How many plans were needed, in the median of the hunts, and the check that caught the bug.
    /// `None` if most hunts found nothing.
    pub caught: Option<(u64, String)>,
}

/// Hunts a bug `hunts` times, with at most `plans` plans each. The bug counts as caught if most
/// hunts find it.
#[must_use]
pub fn put_facade_to_the_test(bug: FacadeBug, plans: u64, hunts: u64) -> FacadeTrial {
    FacadeTrial { bug, caught: median(hunts, |seed| first_caught(bug, seed, plans)) }
}

/// How many plans a hunt took, and the check that caught the bug.
fn first_caught(bug: FacadeBug, first: u64, plans: u64) -> Option<(u64, String)> {
    (0..plans).find_map(|number| {
        let seed = first.wrapping_add(number);
        let plan = FACADE_PLANS.plan(seed);
        let run = simulate_facade(Some(bug), &Attempt { seed, plan, choices: None });
        run.finding().map(|finding| (number + 1, finding.check()))
    })
}

impl fmt::Display for FacadeTrial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, guarantee) = (self.bug.name(), self.bug.guarantee());
        match &self.caught {
            Some((median, check)) => write!(f, "{name:32} {guarantee:9} {check:46} {median:>6}"),
            None => write!(f, "{name:32} {guarantee:9} {:46} {:>6}", "nothing", "-"),
        }
    }
}
