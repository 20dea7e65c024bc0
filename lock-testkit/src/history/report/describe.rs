//! Formats operations, guarantees and states for reports.

use std::collections::BTreeSet;
use std::fmt;

use crate::escape::escape_controls;
use crate::history::{
    Call, CandidateState, ContentionReason, Effect, History, Impasse, LeaseView, Mode, Operation,
    Outcome, PossibleLease,
    checker::invariants::{Guarantee, TABLE},
};

/// Describes an operation, as in `#3 c1 [5 ns, 9 ns] extend c1.1 on "k" (TTL 10 ns) → lost`.
pub(super) fn operation(op: &Operation) -> String {
    let returned = op.returned_at().map_or_else(|| "…".to_owned(), |at| format!("{} ns", at.at_ns));
    let interval = format!("[{} ns, {returned}]", op.invoked.at_ns);
    let client = escape_controls(&op.client);
    format!("#{} {client} {interval} {} → {}", op.id.0, call(&op.call), outcome(op))
}

/// Describes the response at which the check failed, and why no possible state allows it.
pub(super) fn unexplained(history: &History, impasse: &Impasse) -> String {
    let reasons: BTreeSet<&str> = impasse.states.iter().map(|state| &*state.failed).collect();
    let why = if reasons.is_empty() {
        "no state of the backend allows that".to_owned()
    } else {
        Vec::from_iter(reasons).join(", or ")
    };

    let Some(op) = history.get(impasse.op) else { return why };
    format!(
        "{} by {} returned `{}` at {} ns, but {why}",
        call(&op.call),
        escape_controls(&op.client),
        outcome(op),
        impasse.at_ns
    )
}

/// Explains the number of a guarantee, as in `G6 (order): waiters are granted in …`.
pub(super) fn guarantee(guarantee: Guarantee) -> Option<String> {
    let invariant = TABLE.iter().find(|invariant| invariant.guarantee == guarantee)?;
    Some(format!("{guarantee:?} ({}): {}", invariant.name, invariant.promise))
}

fn call(call: &Call) -> String {
    let name = call.name();
    let keys: Vec<String> = call.keys().iter().map(|key| format!("{key:?}")).collect();
    let keys = keys.join(" + ");

    let description = match call {
        Call::TryAcquire(request) | Call::Acquire { request, .. } => {
            let mode = match request.mode {
                Mode::Exclusive => "exclusive".to_owned(),
                Mode::Shared { limit: None } => "shared".to_owned(),
                Mode::Shared { limit: Some(limit) } => {
                    format!("{} of {limit} permits", request.permits)
                }
            };
            let hold = match request.min_hold_ns {
                0 => String::new(),
                hold => format!(", minimum hold {hold} ns"),
            };
            format!("{name} {} on {keys} ({mode}, TTL {} ns{hold})", request.lease, request.ttl_ns)
        }
        Call::Extend { lease, ttl_ns, .. } => format!("{name} {lease} on {keys} (TTL {ttl_ns} ns)"),
        Call::Downgrade { lease, .. } | Call::Release { lease, .. } => {
            format!("{name} {lease} on {keys}")
        }
        Call::Inspect { .. } | Call::Revoke { .. } => format!("{name} {keys}"),
        Call::RevokeLease { token, .. } => format!("{name} with token {token} on {keys}"),
    };
    escape_controls(&description)
}

fn outcome(op: &Operation) -> String {
    match op.outcome() {
        None => "no response".to_owned(),
        Some(Outcome::Granted { token, .. }) => format!("granted with token {token}"),
        Some(Outcome::Held { reason: ContentionReason::Lease }) => "held".to_owned(),
        Some(Outcome::Held { reason: ContentionReason::Queue }) => "held for a waiter".to_owned(),
        Some(Outcome::Held { reason: ContentionReason::Quarantine }) => {
            "held in quarantine".to_owned()
        }
        Some(Outcome::TimedOut) => "timed out".to_owned(),
        Some(Outcome::Quarantined) => "timed out in quarantine".to_owned(),
        Some(Outcome::Extended) => "extended".to_owned(),
        Some(Outcome::Downgraded) => "downgraded".to_owned(),
        Some(Outcome::Lost) => "lost".to_owned(),
        Some(Outcome::Released) => "released".to_owned(),
        Some(Outcome::NotHeld) => "not held".to_owned(),
        Some(Outcome::State { leases, waiters }) => state(leases, *waiters),
        Some(Outcome::Revoked { leases }) => format!("{leases} revoked"),
        Some(Outcome::Error { effect: Effect::None, .. }) => "error without effect".to_owned(),
        Some(Outcome::Error { effect: Effect::Unknown, .. }) => {
            "error with an unknown outcome".to_owned()
        }
    }
}

/// Describes a response to `inspect`. Any of its numbers can be the one that contradicts the model,
/// even that of no waiters.
fn state(leases: &[LeaseView], waiters: Option<usize>) -> String {
    let describe = |view: &LeaseView| match view.remaining_ns {
        Some(remaining) => format!("{} for another {remaining} ns", view.token),
        None => view.token.to_string(),
    };
    let tokens: Vec<_> = leases.iter().map(describe).collect();

    let holders = if tokens.is_empty() {
        "free".to_owned()
    } else {
        format!("held by token {}", tokens.join(", "))
    };
    match waiters {
        None => holders,
        Some(waiters) => format!("{holders}, with {waiters} waiting"),
    }
}

/// Writes the states that were possible just before the violation, and why each rules out the
/// response.
pub(super) fn write_states(f: &mut impl fmt::Write, impasse: &Impasse) -> fmt::Result {
    writeln!(
        f,
        "possible states when #{} returned at {} ns, and why each rules out its response:",
        impasse.op.0, impasse.at_ns
    )?;
    for state in &impasse.states {
        writeln!(f, "  {}: {}", leases(state), state.failed)?;
    }
    Ok(())
}

fn leases(state: &CandidateState) -> String {
    if state.leases.is_empty() {
        return "free".to_owned();
    }
    state.leases.iter().map(lease).collect::<Vec<_>>().join(" and ")
}

fn lease(lease: &PossibleLease) -> String {
    let PossibleLease { key, lease: name, token, ends, released } = lease;
    let name = escape_controls(name);
    let token = token.map_or_else(String::new, |token| format!(" (token {token})"));
    let released = if *released { ", released but in its minimum hold" } else { "" };
    let until = if ends.lo == ends.hi {
        format!("{} ns", ends.lo)
    } else {
        format!("{}..{} ns", ends.lo, ends.hi)
    };

    format!("{name}{token} holds {key:?} until {until}{released}")
}
