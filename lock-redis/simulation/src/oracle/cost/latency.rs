//! Latency rules: a process that suffers at most a connection reset must not be delayed.

use std::time::Duration;

use crate::{
    client_log::{Acquisition, EndReason, Process, Time},
    oracle::facts::{CATCH_UP_TIME, Facts, RECOVERY_TIME},
    theme::Theme,
};

/// How long a waiter may take to learn that its key is free, excluding round trips.
const WAKEUP_DEADLINE: Duration = Duration::from_millis(300);
/// The longest time between two polls of a waiter.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(1_100);
/// How long a reset can delay a process, which backs off if it has to reconnect often.
const RESET_RECOVERY_TIME: Duration = Duration::from_secs(4);

/// A queued waiter must learn of a free key from a message, without waiting for its next poll.
pub(super) fn waits_for_a_free_key(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { key, options, process, requested_at, end, .. } =
        facts.log.acquisitions[index];
    let is_queued = !facts.deployment.is_simple() && options.expects_free_key;
    let granted = facts.observed.leases[index].grants.first().map(|grant| grant.at);
    let until = granted.into_iter().chain(end.map(|end| end.at)).min().filter(|_| is_queued)?;

    // Slide a window over the wait, and look for one in which the key was free throughout.
    let width = WAKEUP_DEADLINE + facts.deployment.latency * 10;
    let starts = (0..).map(|step| requested_at + WAKEUP_DEADLINE * step / 4);
    let mut windows = starts.map(|from| (from, from + width)).take_while(|&(_, to)| to <= until);
    let (_, at) = windows.find(|&(from, to)| {
        !facts.observed.locked[key].overlaps(from, to)
            && facts.is_in_contact(process, from, to)
            && is_hardly_disturbed(facts, process, to)
            && !may_get_no_message(facts, key, from, to)
    })?;
    Some(at)
}

/// A waiter must keep polling after any fault.
pub(super) fn stops_polling(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { key, options, requested_at, acquired, end, .. } =
        facts.log.acquisitions[index];
    // A guard can be revoked before it arrives, which also ends the wait.
    let end = end.filter(|end| end.reason != EndReason::Done);
    let ended = acquired
        .map(|acquired| acquired.at)
        .or(end.map(|end| end.at))
        .filter(|_| options.expects_free_key)?;
    let at = ended.min(requested_at + options.wait).checked_sub(WAKEUP_DEADLINE)?;
    let from = at.checked_sub(CATCH_UP_TIME).filter(|from| *from >= requested_at)?;

    let is_free = !facts.observed.locked[key].overlaps(from, at);
    (is_free && facts.is_undisturbed(index, from, at) && facts.clock_steps.is_empty()).then_some(at)
}

/// Whether the waiters for a key may have to rely on polling in this interval.
pub(super) fn may_get_no_message(facts: &Facts<'_>, key: usize, from: Time, to: Time) -> bool {
    let has_ended = |matches: fn(&Acquisition) -> bool| {
        facts
            .acquisitions()
            .filter(|acquisition| acquisition.key == key && matches(acquisition))
            .filter_map(Acquisition::ended_at)
            .any(|ended| ended <= to && from <= ended + POLL_INTERVAL)
    };
    let is_delayed = |waiter: &Acquisition| {
        let until = waiter.acquired_at().or(waiter.ended_at()).unwrap_or(Time::MAX);
        let waits = waiter.key == key && (waiter.requested_at..until).contains(&from);
        waits && !is_hardly_disturbed(facts, waiter.process, to)
    };

    // Only the first waiter learns when a minimum hold ends, and it may leave or be delayed.
    let first_may_miss_it =
        has_ended(|holder| holder.options.may_outlast_guard && holder.acquired.is_some())
            && (has_ended(|waiter| waiter.acquired.is_none() && !waiter.options.wait.is_zero())
                || facts.acquisitions().any(is_delayed));

    // A first replica changes the epoch id, and a process with the old id makes no handoff.
    let may_get_a_first_replica =
        facts.deployment.replicas > 0 && facts.outages().any(|outage| outage.down <= to);
    may_get_a_first_replica || first_may_miss_it
}

/// A call must survive one broken connection, since there is time for one retry.
pub(super) fn fails_without_cause(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { process, failed, met_quarantine, .. } = facts.log.acquisitions[index];
    failed.filter(|at| !met_quarantine && is_hardly_disturbed(facts, process, *at))
}

/// Whether the servers have been healthy for a while, and this process has suffered at most one
/// connection reset.
fn is_hardly_disturbed(facts: &Facts<'_>, process: Process, at: Time) -> bool {
    let Facts { deployment, observed, .. } = facts;
    let has_only_resets = deployment.theme == Theme::Resets;
    let from = at.saturating_sub(if has_only_resets { RESET_RECOVERY_TIME } else { RECOVERY_TIME });

    // A single reset is a disruption that begins and ends at the same instant.
    let recent = observed.disruptions[process.client as usize].overlapping(from, at);
    let mut instants = recent.flat_map(|disruption| [disruption.start, disruption.end]);
    let first = instants.next();
    let has_at_most_one_reset = instants.all(|instant| Some(instant) == first);

    has_at_most_one_reset
        && (has_only_resets || !facts.faults.overlaps(from, at))
        && facts.clock_steps.is_empty()
        && facts.are_servers_serving(from, at)
        && !facts.has_quarantine(from, at)
}
