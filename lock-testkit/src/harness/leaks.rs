//! Tells a guard that a request has leaked from a lease that it keeps on purpose, as for a session
//! or a leader. A lease is leaked if the same request releases it when nothing goes wrong, or if it
//! blocks its own client and no request releases it.

use std::collections::BTreeSet;

use proptest::{collection::vec, strategy::ValueTree};

use super::{Called, Case, CaseResult, Harness, Subject, faults::was_disrupted};
use crate::{
    harness::sim::{Action, CallOutcome, FaultPlan, Finding, RetainedLease, Step, Who},
    seeded,
};

/// How many requests are drawn to find one that releases a lease, as a logout does.
const LATER_REQUESTS: usize = 100;

impl<S: Subject> Harness<S> {
    /// The finding for this lease of a run of `case`, if it was leaked.
    pub(super) fn leak(
        &self,
        case: &Case<S::Op>,
        tried: &CaseResult<S::Op, S::Out>,
        kept: &RetainedLease,
    ) -> Option<Finding> {
        let alone = undisturbed(case, &tried.calls, kept);
        let does_harm = !was_disrupted(&tried.run) && blocks_a_waiter(tried, kept);

        (self.is_usually_released(&alone, kept) || does_harm && self.is_forgotten(&alone, kept))
            .then(|| Finding::Leak { client: kept.client, key: kept.key.to_string() })
    }

    fn is_usually_released(&self, alone: &Case<S::Op>, kept: &RetainedLease) -> bool {
        let (control, notes) = self.simulate(alone);

        let takes_it = control.run.trace.steps().any(|(_, step)| {
            matches!(step, Step::Granted { client, keys, .. }
                if *client == kept.client && keys.0.contains(&kept.key))
        });
        let keeps_it = notes.kept.iter().any(|again| again.key == kept.key);

        takes_it && has_finished(&control) && !keeps_it
    }

    /// Whether the client's later requests wait for the lease, and none of them releases it. An
    /// owner knows that it has its key, and a session has a request that ends it.
    fn is_forgotten(&self, alone: &Case<S::Op>, kept: &RetainedLease) -> bool {
        let Some(own @ [.., taker]) = alone.programs.last().map(Vec::as_slice) else {
            return false;
        };

        let mut blocks_itself = false;
        for later in self.continuations(taker) {
            let mut case = alone.clone();
            case.programs.pop();
            case.programs.push([own, &later].concat());
            let (control, notes) = self.simulate(&case);

            let is_same =
                |again: &&RetainedLease| again.key == kept.key && again.request < own.len();
            match notes.kept.iter().find(is_same) {
                Some(again) => blocks_itself |= blocks_a_waiter(&control, again),
                None if has_finished(&control) => return false,
                None => {}
            }
        }
        blocks_itself
    }

    /// What a client may do after `taker`: any one request, or all of them in a row. The latter
    /// covers a release in several steps, but its timeouts can outlast the run.
    fn continuations(&self, taker: &S::Op) -> Vec<Vec<S::Op>> {
        let drawn = seeded::tree(&vec(self.subject.operations(), LATER_REQUESTS), 0);
        let mut requests = vec![taker.clone()];
        requests.extend(drawn.map(|tree| tree.current()).unwrap_or_default());

        let mut seen = BTreeSet::new();
        let distinct = requests.iter().filter(|op| seen.insert(format!("{op:?}")));
        let mut continuations: Vec<_> = distinct.map(|op| vec![op.clone()]).collect();
        continuations.push(requests);
        continuations
    }
}

fn has_finished<Op, Out>(tried: &CaseResult<Op, Out>) -> bool {
    tried.calls.iter().all(|call| call.to.is_some())
}

/// Whether the lease was renewed after the end of its request, and a wait for its key then failed.
/// A lease that is not renewed frees its key by itself.
fn blocks_a_waiter<Op, Out>(tried: &CaseResult<Op, Out>, kept: &RetainedLease) -> bool {
    let Some(end) = &tried.calls[kept.request].to else { return false };
    let later = || tried.run.trace.steps().filter(|(at_ns, _)| *at_ns > end.at_ns);

    let is_renewed = later().any(
        |(_, step)| matches!(step, Step::LeaseConfirmed { lease, .. } if *lease == kept.number),
    );
    let has_failed_wait = later().any(|(_, step)| match step {
        Step::Receives { about, outcome: CallOutcome::Refused { .. }, .. }
        | Step::GivesUp { about, .. } => {
            about.requests_lease() && !about.max_wait.is_zero() && about.keys.0.contains(&kept.key)
        }
        _ => false,
    });
    is_renewed && has_failed_wait
}

/// The requests of the lease's client, up to the one that took it, without faults or rivals.
fn undisturbed<Op: Clone, Out>(
    case: &Case<Op>,
    calls: &[Called<Op, Out>],
    kept: &RetainedLease,
) -> Case<Op> {
    let own = calls[..=kept.request].iter().filter(|call| call.client == kept.client);
    let mut programs: Vec<_> = (1..kept.client).map(|_| Vec::new()).collect();
    programs.push(own.map(|call| call.op.clone()).collect());

    let warm_up = case.plan.faults.iter().filter(|line| line.what == Action::Start(Who::Clients));
    Case { seed: case.seed, plan: FaultPlan::of(warm_up.cloned()), choices: None, programs }
}
