//! What happens to a service every day, without any fault of the lock: its store takes time, its
//! users ask at once, and some of them hang up.

use std::time::Duration;

use proptest::{collection::vec, prelude::*, sample::select};

use crate::sim::{Change, Fault, FaultNote, Line, LineAction, LineTrigger, Point, Run, Span, Step};

/// The longest time that an access takes: about as long as a handoff of the lock.
const LATENCY: Duration = Duration::from_millis(10);

/// The lines of a plan in which every access takes a little time, and up to `overlaps` requests
/// overlap with the next one of their client.
pub(in crate::harness) fn traffic(
    clients: u32,
    overlaps: usize,
) -> impl Strategy<Value = Vec<Line>> {
    let gap = select(vec![0, 10, 20]).prop_map(|millis| Span::Time(Duration::from_millis(millis)));
    let overlap = (gap, 1..=clients, 1_u32..=2).prop_map(|(gap, client, nth)| {
        Line::new(LineAction::Overlap(gap), LineTrigger::ask(nth, client))
    });

    vec(overlap, 0..=overlaps).prop_map(move |mut faults| {
        faults.insert(0, latency());
        faults
    })
}

/// The line of a plan by which every access takes a little time.
pub(in crate::harness) fn latency() -> Line {
    let when = LineTrigger::Point { point: Point::EveryAccess, nth: 1, client: None };
    Line::new(LineAction::Latency(Span::Time(LATENCY)), when)
}

/// Plans in which up to `most` requests are dropped.
pub(in crate::harness) fn cancellations(
    clients: u32,
    most: usize,
) -> impl Strategy<Value = Vec<Line>> {
    let cancel = (1..=clients, 1_u32..=2).prop_map(|(client, nth)| {
        Line::new(LineAction::Cancel(None), LineTrigger::ask(nth, client))
    });
    vec(cancel, 1..=most.max(1))
}

/// Whether this line of a plan is no fault: a client starts late, a user thinks, requests overlap,
/// or accesses take time.
pub(in crate::harness) const fn is_everyday(line: &Line) -> bool {
    match line.what {
        LineAction::Start(_)
        | LineAction::Think(_)
        | LineAction::Overlap(_)
        | LineAction::Latency(_) => true,
        // The other delays at these points do nothing.
        LineAction::Message { change: Change::Delay(_) | Change::Reorder(_), .. } => {
            matches!(line.when, LineTrigger::Point { point: Point::Ask | Point::EveryAccess, .. })
        }
        _ => false,
    }
}

/// The faults of a run that happened.
pub(in crate::harness) fn real_faults(run: &Run) -> impl Iterator<Item = Line> {
    let faults = run.replay.plan.faults.iter().filter(|fault| !run.missed.contains(fault));
    faults.map(Fault::line).filter(|line| !is_everyday(line))
}

/// Whether `text` is a line of the run's plan that describes normal traffic rather than a fault.
fn is_traffic(run: &Run, text: &str) -> bool {
    run.replay.plan.lines().any(|line| is_everyday(&line) && line.to_string() == text)
}

/// The text of a step, without calling normal traffic a fault.
pub(in crate::harness) fn describe(run: &Run, step: &Step) -> String {
    match step {
        Step::Fault(line) if is_traffic(run, line) => format!("normal traffic: {line}"),
        _ => step.to_string(),
    }
}

/// The run's fault notes, except those that describe normal traffic.
pub(in crate::harness) fn fault_notes(run: &Run) -> impl Iterator<Item = &FaultNote> {
    run.faults.iter().filter(|note| !is_traffic(run, &note.words))
}

/// How many messages a storm lost, delayed, reordered or duplicated.
pub(in crate::harness) fn storm_messages(run: &Run) -> usize {
    run.trace.steps().filter(|(_, step)| matches!(step, Step::Storm { .. })).count()
}

/// Whether any fault of the plan or of a storm happened in this run.
pub(in crate::harness) fn had_faults(run: &Run) -> bool {
    was_disrupted(run) || fault_notes(run).next().is_some() || storm_messages(run) > 0
}

/// Whether a planned fault happened, or a storm paused a client or lost a message.
///
/// Coverage gaps use this narrower rule. A storm delays a message in almost every long run, so
/// [`had_faults`] would leave few runs in which a job can reach its second period.
pub(in crate::harness) fn was_disrupted(run: &Run) -> bool {
    real_faults(run).next().is_some() || run.stormed()
}
