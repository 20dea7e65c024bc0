//! What happens to a service every day, without any fault of the lock: its store takes time, its
//! users ask at once, and some of them hang up.

use std::time::Duration;

use proptest::{collection::vec, prelude::*, sample::select};

use crate::harness::sim::{Action, Fault, Point, Span, Trigger};

/// The longest time that an access takes: about as long as a handoff of the lock.
const LATENCY: Duration = Duration::from_millis(10);

/// The lines of a plan in which every access takes a little time, and up to `overlaps` requests
/// overlap with the next one of their client.
pub(in crate::harness) fn traffic(
    clients: u32,
    overlaps: usize,
) -> impl Strategy<Value = Vec<Fault>> {
    let gap = select(vec![0, 10, 20]).prop_map(|millis| Span::Time(Duration::from_millis(millis)));
    let overlap = (gap, 1..=clients, 1_u32..=2)
        .prop_map(|(gap, client, nth)| Fault::new(Action::Overlap(gap), Trigger::ask(nth, client)));

    vec(overlap, 0..=overlaps).prop_map(move |mut faults| {
        faults.insert(0, latency());
        faults
    })
}

/// The line of a plan by which every access takes a little time.
pub(in crate::harness) fn latency() -> Fault {
    let when = Trigger::Point { point: Point::EveryAccess, nth: 1, client: None };
    Fault::new(Action::Latency(Span::Time(LATENCY)), when)
}

/// Plans in which up to `most` requests are dropped.
pub(in crate::harness) fn cancellations(
    clients: u32,
    most: usize,
) -> impl Strategy<Value = Vec<Fault>> {
    let cancel = (1..=clients, 1_u32..=2)
        .prop_map(|(client, nth)| Fault::new(Action::Cancel(None), Trigger::ask(nth, client)));
    vec(cancel, 1..=most.max(1))
}
