//! The list of plans: which seeds run each, and how it is drawn. [`Seed`] has their order.

use std::sync::Arc;

use proptest::{
    prop_oneof,
    strategy::{BoxedStrategy, Just, Strategy, Union},
};

#[cfg(feature = "redis")]
use super::redis::{self, Family};
use super::{
    from_baseline::Planner,
    routine::{cancellations, traffic},
    targeted::{aimed_plans, slow, slow_plans},
};
use crate::harness::{
    Harness, Subject,
    baseline::RunSummary,
    seed::Seed,
    sim::{Fault, Kinds, Operation, Point},
    unfenced::limit_for_unfenced,
};

/// A strategy for the lines of a plan.
pub(in crate::harness) type Plans = BoxedStrategy<Vec<Fault>>;

/// A plan that a seed draws at random. Only the baseline and the second faults are not listed,
/// since they are fixed by the time they run.
#[derive(Clone, Copy)]
pub(in crate::harness) enum Plan {
    /// Faults strike between a check and the work that the check should protect.
    Aimed,
    /// Users, clients and the store take their time.
    Slow,
    /// Accesses take time and requests overlap.
    Busy,
    /// A holder is held up at an access until its lease has expired.
    LateHolder,
    /// An outage, a dropped request, or any fault at any moment.
    Mixed,
    /// A holder's lease becomes unconfirmed.
    Unconfirmed,
    /// Clients are replaced, as in a deployment.
    Shutdown,
    /// A fault that only Redis has.
    #[cfg(feature = "redis")]
    Redis(Family),
    /// A leadership is passed around once.
    ReturningLeader,
    /// A response of the store is lost. The plans above do that too rarely to find a blind retry.
    LostResponse,
    /// An access arrives after its lease has expired.
    LateAccess,
    /// An access never reaches the store.
    FailedAccess,
    /// A client crashes at an access, and restarts.
    Restart,
}

/// The random numbers that a plan is drawn with. Changing one changes that plan in every seed.
#[derive(Clone, Copy)]
pub(in crate::harness) enum Stream {
    /// For a plan that needs only the names of the points. It strikes early in a run, and also at
    /// what only a fault leads to. Its operations come from the same stream.
    WithoutBaseline(u32),
    /// For a plan that aims at the moments of the baseline, and so repeats its operations.
    FromBaseline(u32),
}

impl Plan {
    /// No two plans of one seed may share a stream, or their choices would be correlated.
    pub(in crate::harness) const fn stream(self) -> Stream {
        use Stream::{FromBaseline, WithoutBaseline};
        match self {
            Self::Aimed => WithoutBaseline(0),
            Self::Slow => WithoutBaseline(1),
            Self::Busy => WithoutBaseline(2),
            // `FromBaseline(0)` gives the baseline's operations.
            Self::LateHolder => FromBaseline(1),
            Self::Mixed => FromBaseline(2),
            Self::Unconfirmed => FromBaseline(3),
            Self::Shutdown => FromBaseline(4),
            #[cfg(feature = "redis")]
            Self::Redis(family) => match family {
                Family::LostData => FromBaseline(5),
                Family::Outage => FromBaseline(6),
                Family::Overload => FromBaseline(7),
                Family::Network => FromBaseline(8),
                Family::Maintenance => FromBaseline(9),
            },
            Self::ReturningLeader => FromBaseline(10),
            Self::LostResponse => FromBaseline(11),
            // A seed has only one of these.
            Self::LateAccess | Self::FailedAccess => FromBaseline(12),
            Self::Restart => FromBaseline(13),
        }
    }

    /// Whether the seed runs this plan. One that depends on what the baseline did never applies
    /// before the baseline has run.
    pub(in crate::harness) fn applies<S: Subject>(self, seed: &Seed<'_, S>) -> bool {
        let Seed { harness, role, fleet, .. } = seed;
        let summary = seed.baseline.as_ref().map(|planner| &planner.summary);
        let has_arrivals = summary.is_some_and(|summary| !summary.arrivals.is_empty());
        let has_fallible_access = summary.is_some_and(RunSummary::has_fallible_access);

        match self {
            Self::Aimed | Self::Slow | Self::Busy => true,
            Self::LateHolder | Self::Mixed | Self::Unconfirmed => true,
            #[cfg(feature = "redis")]
            Self::Redis(_) => true,
            Self::Shutdown => harness.shutdowns,
            Self::ReturningLeader => {
                let has_enough_faults = (2..=harness.faults).contains(&(fleet.clients as usize));
                let renews =
                    |summary: &RunSummary| !summary.requests_of(Operation::Renewal).is_empty();
                role.returns_leader && has_enough_faults && summary.is_some_and(renews)
            }
            Self::LostResponse => role.loses_response && has_fallible_access,
            // A seed that loses no response loses a request, so each reaches some error handling.
            Self::LateAccess => {
                let prefers_late = role.loses_response || !has_fallible_access;
                has_arrivals && prefers_late && seed.allows_late_access()
            }
            Self::FailedAccess => has_arrivals && !Self::LateAccess.applies(seed),
            // Seeds with late starts have made more runs, and so have one more to spare.
            Self::Restart => has_arrivals && fleet.starting_together().is_some(),
        }
    }

    /// `None` if the plan needs a baseline, and the seed has none.
    pub(in crate::harness) fn strategy<S: Subject>(self, seed: &Seed<'_, S>) -> Option<Plans> {
        let harness = seed.harness;
        let Harness { operations, faults, unfenced, .. } = *harness;
        let clients = seed.fleet.clients;
        let points = &seed.targets;
        let baseline = seed.baseline.clone();

        Some(match self {
            Self::Aimed => allowed(harness, aimed(harness, clients, points)),
            Self::Slow => allowed(harness, slow_plans(clients, operations, faults, points)),
            Self::Busy => allowed(harness, busy(harness, clients, points)),
            Self::LateHolder => allowed(harness, baseline?.late_holders(unfenced, faults)),
            Self::Mixed => mixed(harness, clients, points, &baseline?),
            Self::Unconfirmed => baseline?.unconfirmed_leases().boxed(),
            Self::Shutdown => baseline?.shutdowns().boxed(),
            #[cfg(feature = "redis")]
            Self::Redis(family) => redis::plans(harness, baseline?, family),
            Self::ReturningLeader => Planner::returning_leaders(clients).boxed(),
            Self::LostResponse => allowed(harness, baseline?.lost_responses()),
            Self::LateAccess => baseline?.late_accesses().boxed(),
            Self::FailedAccess => allowed(harness, baseline?.failed_accesses()),
            Self::Restart => allowed(harness, baseline?.restarts()),
        })
    }
}

fn aimed<S>(harness: &Harness<S>, clients: u32, points: &[Point]) -> Plans {
    let kinds = if harness.unfenced { Kinds::Survivable } else { harness.kinds };
    aimed_plans(kinds, clients, harness.faults, points).boxed()
}

/// Requests overlap: alone, with dropped requests, or with aimed faults.
fn busy<S: Subject>(harness: &Harness<S>, clients: u32, points: &[Point]) -> Plans {
    let controls_requests = !harness.has_own_ask();
    let dropped = if controls_requests && harness.cancellations && harness.faults > 0 {
        cancellations(clients, harness.faults).boxed()
    } else {
        Just(Vec::new()).boxed()
    };
    let traffic = traffic(clients, if controls_requests && harness.overlaps { 3 } else { 0 });

    (traffic, prop_oneof![Just(Vec::new()), dropped, aimed(harness, clients, points)])
        .prop_map(|(traffic, plan)| [traffic, plan].concat())
        .boxed()
}

fn mixed<S>(
    harness: &Harness<S>,
    clients: u32,
    points: &[Point],
    baseline: &Arc<Planner>,
) -> Plans {
    let planner = || Arc::clone(baseline);
    let moved = |plans| allowed(harness, planner().moved(plans));

    let mut each =
        vec![allowed(harness, planner().failed_acquires()), moved(aimed(harness, clients, points))];
    if !points.is_empty() {
        each.push(moved(slow(points).prop_map(|fault| vec![fault]).boxed()));
    }
    if baseline.controls_requests && harness.cancellations {
        each.push(planner().cancellations().boxed());
    }
    Union::new(each).boxed()
}

/// These plans without what the settings leave out.
fn allowed<S>(harness: &Harness<S>, plans: impl Strategy<Value = Vec<Fault>> + 'static) -> Plans {
    let ttl = harness.sim.lease_ttl();
    let unfenced = harness.unfenced;
    let keeps_clocks = harness.sim.has_clock_offset();

    let allowed = move |mut plan: Vec<Fault>| {
        plan.retain(|line| !(keeps_clocks && line.what.sets_clock_of_client()));
        if unfenced { limit_for_unfenced(plan, ttl) } else { plan }
    };
    plans.prop_map(allowed).boxed()
}
