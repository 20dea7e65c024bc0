//! Tells a guard that a request has leaked from a lease that it keeps on purpose, as for a session
//! or a leader. A lease is leaked if the same request releases it when nothing goes wrong.

use super::{Called, Case, Harness, Subject};
use crate::harness::sim::{Action, FaultPlan, Finding, RetainedLease, Step, Who};

impl<S: Subject> Harness<S> {
    /// The finding for this lease of a run of `case`, if it was leaked.
    pub(super) fn leak(
        &self,
        case: &Case<S::Op>,
        calls: &[Called<S::Op, S::Out>],
        kept: &RetainedLease,
    ) -> Option<Finding> {
        let (control, notes) = self.simulate(&undisturbed(case, calls, kept));

        let takes_it = control.run.trace.steps().any(|(_, step)| {
            matches!(step, Step::Granted { client, keys, .. }
                if *client == kept.client && keys.0.contains(&kept.key))
        });
        let has_finished = control.calls.iter().all(|call| call.to.is_some());
        let keeps_it = notes.kept.iter().any(|again| again.key == kept.key);

        (takes_it && has_finished && !keeps_it)
            .then(|| Finding::Leak { client: kept.client, key: kept.key.to_string() })
    }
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
