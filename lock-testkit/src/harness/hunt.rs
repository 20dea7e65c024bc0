//! Looks for a plan that breaks the subject.

use std::sync::Arc;

use proptest::{
    collection::vec,
    prop_oneof,
    strategy::{BoxedStrategy, Just, Strategy, Union, ValueTree},
    tuple::TupleValueTree,
};

use super::{
    Case, Failure, Harness, Subject,
    aim::{aimed_plans, slow, slow_plans},
    drawn::{self, Drawing},
    everyday::{cancellations, traffic},
    runner::TriedOf,
    shrink::{Generated, shrink},
    survey::Survey,
    tally::Tally,
    unfenced::brief,
};
use crate::{
    generate::mix,
    seeded,
    sim::{FaultPlan, Kinds, Line, Point, is_point},
};

/// The result of [`Harness::hunt`].
#[derive(Clone, Debug)]
#[must_use]
pub struct SearchResult<Op, Out> {
    /// How many seeds were run, including the one that failed. Each seed has seven plans: three of
    /// faults early in a run, one without faults, and three that are drawn from what that one did.
    /// On Redis it has eight.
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
        let clients = self.clients_of(seed);
        case(seed, self.tree(seed, clients, self.aimed(clients)).map(|tree| tree.current()))
    }

    /// Runs the plans of this many seeds, from `first` on, until one breaks the subject. Then
    /// shrinks that case: first to fewer and simpler faults and operations, then to fewer choices
    /// other than 0, until no fault and no operation can be left out.
    pub fn hunt(&self, first: u64, plans: u64) -> SearchResult<S::Op, S::Out> {
        let mut tally = Tally::default();
        let mut failure = None;
        for number in 0..plans {
            let seed = first.wrapping_add(number);
            let runs = tally.runs;
            failure = self.early(seed, &mut tally).or_else(|| self.anywhere(seed, &mut tally));
            *(if tally.runs == runs { &mut tally.refused } else { &mut tally.plans }) += 1;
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
    /// lease was granted, no lease ran out while a client had it, no request had an answer,
    /// the simulation refused a call, no client reached one of [`Subject::POINTS`], or a check gave
    /// up without a verdict.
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

    /// How many clients a seed has. In a quarter of the seeds there are fewer than the setting, and
    /// in half of those there is one: nobody can then make up for a client that has given up.
    fn clients_of(&self, seed: u64) -> u32 {
        let others = u64::from(self.clients.saturating_sub(2).max(1));
        match seed % 8 {
            _ if self.faults == 0 || self.clients == 1 => self.clients,
            3 => 1,
            7 => u32::try_from(2 + mix(seed) % others).map_or(1, |it| it.min(self.clients - 1)),
            _ => self.clients,
        }
    }

    /// Plans that strike between a check and the work that the check should protect.
    /// [`case`](Self::case) returns one of them.
    fn aimed(&self, clients: u32) -> Plans {
        let kinds = if self.unfenced { Kinds::Survivable } else { self.kinds };
        aimed_plans(kinds, clients, self.faults, self.points).boxed()
    }

    /// Plans in which users, clients and the store take their time.
    fn slow(&self, clients: u32) -> Plans {
        slow_plans(clients, self.operations, self.faults, self.points).boxed()
    }

    /// Plans in which accesses take time and requests overlap: alone, with dropped requests, or
    /// with aimed faults.
    fn busy(&self, clients: u32) -> Plans {
        let asks = !self.has_own_ask();
        let dropped = if asks && self.cancellations && self.faults > 0 {
            cancellations(clients, self.faults).boxed()
        } else {
            Just(Vec::new()).boxed()
        };
        let traffic = traffic(clients, if asks && self.overlaps { 3 } else { 0 });
        (traffic, prop_oneof![Just(Vec::new()), dropped, self.aimed(clients)])
            .prop_map(|(traffic, plan)| [traffic, plan].concat())
            .boxed()
    }

    /// Runs the plans of a seed that need to know nothing of the service. They strike early in a
    /// run, and also at what only a fault leads to.
    fn early(&self, seed: u64, tally: &mut Tally) -> Found<S> {
        let clients = self.clients_of(seed);
        let (slow, busy) = (self.slow(clients), self.busy(clients));
        [(seed, self.aimed(clients)), (mix(seed), slow), (mix(mix(seed)), busy)]
            .into_iter()
            .find_map(|(of_tree, plans)| {
                self.attempt(seed, self.tree(of_tree, clients, plans)?, tally).err()
            })
    }

    /// Runs the operations of a seed without faults, then under plans that are drawn from that run.
    fn anywhere(&self, seed: u64, tally: &mut Tally) -> Found<S> {
        if self.faults == 0 {
            return None;
        }
        let clients = self.clients_of(seed);
        let tree = |of_plan, plans: Plans| {
            let programs = seeded::tree(&self.programs(clients), !seed)?;
            let plans = self.among(clients, plans);
            Some(TupleValueTree::new((seeded::tree(&plans, mix(of_plan))?, programs)))
        };
        let calm = match self.attempt(seed, tree(seed, Just(drawn::plan([])).boxed())?, tally) {
            Ok(calm) => calm,
            Err(failure) => return Some(failure),
        };
        let (stormy, rest) = self.sim.phase_lengths();
        let aims_at = |name: &str| self.points.contains(&name) || self.all_points && is_point(name);
        let asks = !self.has_own_ask();
        let drawing = Arc::new(Drawing {
            survey: Survey::of(&calm, stormy, |name| {
                aims_at(name) && !(asks && Point::of(name) == Point::Ask)
            }),
            ttl: self.sim.lease_ttl(),
            deadline: stormy + rest / 2,
            asks,
        });
        let of = || Arc::clone(&drawing);
        let moved = |plans| self.allowed(of().moved(plans));
        let mut others = vec![self.allowed(of().failed_acquires()), moved(self.aimed(clients))];
        if !self.points.is_empty() {
            others.push(moved(slow(self.points).prop_map(|it| vec![it]).boxed()));
        }
        if asks && self.cancellations {
            others.push(of().cancellations().boxed());
        }
        let late = self.allowed(of().late_holders(self.unfenced, self.faults));
        let unconfirmed = of().unconfirmed_leases().boxed();
        let lost_data = self.sim.is_on_redis().then(|| of().lost_data().boxed());
        [(!seed, late), (mix(!seed), Union::new(others).boxed()), (mix(mix(!seed)), unconfirmed)]
            .into_iter()
            .chain(lost_data.map(|plans| (mix(mix(mix(!seed))), plans)))
            .find_map(|(of_plan, plans)| self.attempt(seed, tree(of_plan, plans)?, tally).err())
    }

    /// Runs the case of this tree, and shrinks it if it fails.
    fn attempt(
        &self,
        seed: u64,
        tree: impl ValueTree<Value = Generated<S::Op>>,
        tally: &mut Tally,
    ) -> Result<TriedOf<S>, FailureOf<S>> {
        let tried = self.run(&case(seed, Some(tree.current())));
        tally.add(&tried);
        if tried.run.is_ok() { Ok(tried) } else { Err(Box::new(shrink(self, seed, tree, tried))) }
    }

    /// These plans without what the settings leave out.
    fn allowed(&self, plans: impl Strategy<Value = Vec<Line>> + 'static) -> Plans {
        let (ttl, unfenced) = (self.sim.lease_ttl(), self.unfenced);
        let keeps_clocks = self.sim.has_clock_offset();
        let allowed = move |mut plan: Vec<Line>| {
            plan.retain(|line| !(keeps_clocks && line.what.sets_clock_of_client()));
            if unfenced { brief(plan, ttl) } else { plan }
        };
        plans.prop_map(allowed).boxed()
    }

    /// These plans for so many clients. The number is a line of the plan, since a case with fewer
    /// programs than clients runs the other clients too.
    fn among(&self, clients: u32, plans: Plans) -> BoxedStrategy<FaultPlan> {
        let only = (clients < self.clients).then(|| Line::only(clients));
        plans.prop_map(move |plan| FaultPlan::of(only.clone().into_iter().chain(plan))).boxed()
    }

    /// The operations of each client.
    fn programs(&self, clients: u32) -> impl Strategy<Value = Vec<Vec<S::Op>>> {
        let clients = usize::try_from(clients).unwrap_or(1);
        vec(vec(self.subject.operations(), 1..=self.operations), clients)
    }

    fn tree(
        &self,
        seed: u64,
        clients: u32,
        plans: Plans,
    ) -> Option<impl ValueTree<Value = Generated<S::Op>>> {
        // Only a filter of the user's strategy can reject every value. Then this seed has no plan.
        seeded::tree(&(self.among(clients, self.allowed(plans)), self.programs(clients)), seed)
    }
}

type Plans = BoxedStrategy<Vec<Line>>;
type FailureOf<S> = Box<Failure<<S as Subject>::Op, <S as Subject>::Out>>;
type Found<S> = Option<FailureOf<S>>;

fn case<Op>(seed: u64, generated: Option<(FaultPlan, Vec<Vec<Op>>)>) -> Case<Op> {
    let (plan, programs) = generated.unwrap_or_default();
    Case { seed, plan, choices: None, programs }
}
