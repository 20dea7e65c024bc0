//! Says which code made the accesses.

use super::facts::Facts;
use crate::harness::sim::{Caller, quote_name};

/// How many lines of code a story lists. The trace has all.
const MOST: usize = 10;

/// The first access that panicked, as when an assertion in it failed.
pub(super) fn failed_assertion(facts: &Facts<'_>) -> Option<String> {
    let access = facts.accesses.iter().find(|access| access.panicked)?;
    let mut words = format!(
        "Client {}'s {} panicked when the store executed it at {:?} ({}).",
        access.client(),
        facts.name(access.record),
        facts.time(access.at),
        access.record.origin.line(),
    );

    let leases = facts.leases_of(access.record).map(|lease| match lease.ended_before(access) {
        Some(_) => format!("{lease}, which had ended"),
        None => format!("{lease}, which was still valid"),
    });
    let leases: Vec<_> = leases.collect();
    if !leases.is_empty() {
        words += &format!(" It was sent under {}.", leases.join(", and "));
    }
    Some(words)
}

/// An access of a spawned task that may belong to an earlier lease than the one it came under.
pub(super) fn stray_task(facts: &Facts<'_>) -> Option<String> {
    let of_tasks = facts.accesses.iter().filter(|access| access.record.origin.in_task);
    let strays = of_tasks.filter_map(|access| {
        let lease = facts.held(access).find(|lease| matches!(lease.caller, Caller::Request(_)))?;
        let own = facts.before(access).filter(|other| other.client == access.client());
        let mut earlier = own.filter(|other| {
            other.number < lease.number
                && other.caller != lease.caller
                && other.keys.intersects(lease.keys)
        });
        earlier.next().map(|_| (access, lease))
    });

    let (access, lease) = strays.min_by_key(|(access, _)| !access.has_changed())?;
    Some(format!(
        "Client {}'s {} came from a spawned task, after a request to that client had acquired {} \
         again. If an earlier request spawned the task, the new lease does not protect it: move \
         the guard into the task.",
        access.client(),
        facts.name(access.record),
        lease.keys,
    ))
}

/// The line of code of each access, each once. Beyond the limit, only accesses that went wrong are
/// added.
pub(super) fn lines(facts: &Facts<'_>) -> Option<String> {
    let mut lines = Vec::new();
    for record in &facts.records {
        let line = format!("\n  {} at {}", quote_name(&record.name), record.origin.line());
        let went_wrong = record.is_request_lost
            || record.is_reply_lost
            || facts.execution(record).is_some_and(|access| access.panicked);
        if (lines.len() < MOST || went_wrong) && !lines.contains(&line) {
            lines.push(line);
        }
    }
    (!lines.is_empty()).then(|| format!("Source lines of the accesses:{}", lines.concat()))
}
