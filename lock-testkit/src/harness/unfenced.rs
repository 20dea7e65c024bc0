//! Takes out of a plan what only fencing survives: a holder that is held up until its lease is
//! over.

use std::time::Duration;

use super::everyday::is_everyday;
use crate::sim::{Action, Change, EVERY_ACCESS, Fault, FaultPlan, Span, Trigger, Who};

/// For how many thousandths of a ttl holders are held up in one run, all together.
const BUDGET: u32 = 300;

/// The plan with short pauses of clients and short delays of the store.
///
/// If the lock server or the way to it fails too, a lease may be near its end. Holders are then
/// held up for less than the drift allowance, by which they stop early.
pub(super) fn brief(mut plan: FaultPlan, ttl: Duration) -> FaultPlan {
    let lock_fails = plan.faults.iter().any(fails_the_lock);
    if lock_fails {
        // Whoever loses a message of the store waits for a fifth of a ttl.
        plan.faults.retain(|fault| !is_loss_at_the_store(fault));
    }
    let takes_time = |fault: &&Fault| hold_up(fault).is_some() || is_loss_at_the_store(fault);
    let count = plan.faults.iter().filter(takes_time).count();
    let share = if lock_fails { 1 } else { BUDGET / u32::try_from(count.max(1)).unwrap_or(1) };
    for fault in &mut plan.faults {
        let every_access =
            matches!(&fault.when, Trigger::Point { name, .. } if name == EVERY_ACCESS);
        let holds_up = hold_up(fault).is_some();
        let Some(span) = span_of(&mut fault.action) else { continue };
        if holds_up {
            *span = Span::Ttls(share);
        } else if matches!(span, Span::Time(_)) {
            let length = span.of(ttl);
            if every_access && lock_fails && length > ttl / 1_000 {
                *span = Span::Ttls(1);
            } else if !every_access && length > ttl / 10 {
                // An odd length could deliver a grant a moment before it ends.
                let quarters = (length * 4).as_nanos().div_ceil(ttl.as_nanos().max(1));
                *span = Span::Ttls(250 * u32::try_from(quarters.min(8)).unwrap_or(8));
            }
        }
    }
    plan
}

/// Whether [`Harness::unfenced`](super::Harness::unfenced) never makes this fault.
pub(super) fn needs_fencing(fault: &Fault) -> bool {
    let long = hold_up(fault).is_some_and(|span| !matches!(span, Span::Ttls(..=BUDGET)));
    long || matches!(
        fault.action,
        Action::Restart { data: false, .. }
            | Action::Failover { .. }
            | Action::Step { who: Who::Server, .. }
    )
}

/// For how long this fault holds up a client, if it is a pause or a delay of an access.
fn hold_up(fault: &Fault) -> Option<&Span> {
    match (&fault.action, &fault.when) {
        (Action::Message { change: Change::Delay(span), .. }, Trigger::Point { .. })
            if !is_everyday(fault) =>
        {
            Some(span)
        }
        (Action::Pause { who, span }, _) if *who != Who::Server => Some(span),
        _ => None,
    }
}

fn is_loss_at_the_store(fault: &Fault) -> bool {
    matches!(
        (&fault.action, &fault.when),
        (Action::Message { change: Change::Lose, .. }, Trigger::Point { .. })
    )
}

fn fails_the_lock(fault: &Fault) -> bool {
    !is_everyday(fault) && !is_loss_at_the_store(fault) && hold_up(fault).is_none()
}

/// For how long this action keeps messages from arriving.
const fn span_of(action: &mut Action) -> Option<&mut Span> {
    match action {
        Action::Pause { span, .. }
        | Action::Partition { span, .. }
        | Action::Message { change: Change::Delay(span) | Change::Reorder(span), .. } => Some(span),
        _ => None,
    }
}
