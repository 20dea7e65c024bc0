//! What happens to a service every day, without any fault of the lock: its store takes time, its
//! users ask at once, and some of them hang up.

use std::time::Duration;

use proptest::{collection::vec, prelude::*, sample::select};

use crate::sim::{ASK, Action, Change, EVERY_ACCESS, Fault, FaultPlan, Leg, Span, Trigger};

/// The longest time that an access takes: about as long as a handoff of the lock.
const LATENCY: Duration = Duration::from_millis(10);

/// The lines of a plan in which every access takes a little time, and up to `overlaps` requests
/// overlap with the next one of their client.
pub(super) fn traffic(clients: u32, overlaps: usize) -> impl Strategy<Value = Vec<Fault>> {
    let gap = select(vec![0, 10, 20]).prop_map(|millis| Span::Time(Duration::from_millis(millis)));
    let overlap = (gap, 1..=clients, 1_u32..=2)
        .prop_map(|(gap, client, nth)| of_reply(ASK, Change::Reorder(gap), nth, Some(client)));
    vec(overlap, 0..=overlaps).prop_map(move |mut faults| {
        faults.insert(0, latency());
        faults
    })
}

/// The line of a plan by which every access takes a little time.
pub(super) fn latency() -> Fault {
    of_reply(EVERY_ACCESS, Change::Delay(Span::Time(LATENCY)), 1, None)
}

/// Plans in which up to `most` requests are dropped.
pub(super) fn cancellations(clients: u32, most: usize) -> impl Strategy<Value = FaultPlan> {
    let cancel = (1..=clients, 1_u32..=2)
        .prop_map(|(client, nth)| of_reply(ASK, Change::Lose, nth, Some(client)));
    vec(cancel, 1..=most.max(1)).prop_map(|faults| FaultPlan { faults })
}

pub(super) fn of_reply(name: &str, change: Change, nth: u32, client: Option<u32>) -> Fault {
    let when = Trigger::Point { name: name.to_owned(), nth, client };
    Fault { action: Action::Message { leg: Leg::Reply, change }, when }
}

/// Whether this line of a plan is no fault: a user thinks, requests overlap, or accesses take time.
pub(super) fn is_everyday(fault: &Fault) -> bool {
    let Fault { action: Action::Message { change, .. }, when: Trigger::Point { name, .. } } = fault
    else {
        return false;
    };
    !matches!(change, Change::Lose | Change::Duplicate(_)) && (name == ASK || name == EVERY_ACCESS)
}

/// The faults of a run that happened.
pub(super) fn real_faults(run: &crate::sim::Run) -> impl Iterator<Item = &Fault> {
    let faults = run.replay.plan.faults.iter();
    faults.filter(|fault| !is_everyday(fault) && !run.missed.contains(fault))
}

/// Whether a fault of the plan or of a storm happened in this run.
pub(super) fn had_faults(run: &crate::sim::Run) -> bool {
    real_faults(run).next().is_some() || run.stormed()
}
