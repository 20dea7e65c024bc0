//! Checks that requests are served by their deadline, and as soon as their key has room.

use std::time::Duration;

use super::latency::{POLL_INTERVAL, may_get_no_message};
use crate::{
    client_log::{Acquisition, End, EndReason, SEMAPHORE_LIMIT, Time},
    oracle::{facts::Facts, safety::requests::QUEUEING_TIME},
    share::Share,
    theme::Theme,
};

/// Twice the default `op_timeout`: for the last call of a wait, and to identify the contended key.
const FINAL_CALLS_TIME: Duration = Duration::from_secs(2);
/// For how long a first call may wait for its backend to connect.
const CONNECT_ALLOWANCE: Duration = Duration::from_secs(7);
/// The shortest TTL whose renewal survives two silent connections in a row.
const ROBUST_TTL: Duration = Duration::from_secs(5);

/// A wait must end soon after its deadline, whatever the servers and the network do.
pub(super) fn outlasts_its_deadline(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, process, requested_at, .. } = facts.log.acquisitions[index];
    let at = facts.log.acquisitions[index].decided_at()?;
    let wait = options.wait.max(options.min_hold) * 102 / 100;
    let due = requested_at
        .max(facts.lifetime(process).started.saturating_add(CONNECT_ALLOWANCE))
        .saturating_add(wait + FINAL_CALLS_TIME);

    let client = process.client as usize;
    let from = requested_at.saturating_sub(CONNECT_ALLOWANCE);
    let was_paused =
        facts.frozen[client].overlaps(from, at) || facts.blocked[client].overlaps(from, at);
    let is_single = facts.log.siblings(facts.log.acquisitions[index].request).len() == 1;
    (at > due && !was_paused && is_single && facts.log.has_locker(process)).then_some(at)
}

/// On healthy servers, even a multi-key wait must end within a few round trips of its deadline.
pub(super) fn ends_late(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, requested_at, .. } = facts.log.acquisitions[index];
    let at = facts.log.acquisitions[index].decided_at()?;
    let due =
        requested_at + options.wait * 102 / 100 + facts.deployment.latency * 20 + QUEUEING_TIME / 2;
    (at > due && !options.wait.is_zero() && is_before_all_faults(facts, requested_at, at))
        .then_some(at)
}

/// On healthy servers, a key must be free as soon as its holder is done and any minimum hold is
/// over.
pub(super) fn is_freed_late(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, requested_at, acquired, end, .. } = facts.log.acquisitions[index];
    // The minimum hold does not apply to a lease that no caller has received.
    let hold =
        if acquired.is_some() || options.resumes { options.min_hold } else { Duration::ZERO };
    let due = end?.at.max(facts.grant(index)?.at + hold) + QUEUEING_TIME;

    let at = *facts.observed.leases[index].left_over.iter().find(|at| **at > due)?;
    let is_released =
        !options.may_outlast_guard || !(options.min_hold.is_zero() || options.hands_over);
    (is_released && is_before_all_faults(facts, requested_at, at)).then_some(at)
}

fn is_before_all_faults(facts: &Facts<'_>, from: Time, to: Time) -> bool {
    facts.is_fault_free(from, to) && !facts.faults.overlaps(Time::ZERO, to)
}

/// Whether an acquisition was compatible with every other that may have held or waited for its key
/// in this interval.
fn has_room(facts: &Facts<'_>, index: usize, from: Time, to: Time) -> bool {
    let share = |index: usize| {
        let Acquisition { options, initial_share, narrowed, .. } = facts.log.acquisitions[index];
        if narrowed.is_some_and(|at| at <= from) { options.share } else { initial_share }
    };
    let is_present = |other: &usize| {
        let Acquisition { key, requested_at, end, .. } = facts.log.acquisitions[*other];
        let last_seen = facts.observed.leases[*other].left_over.last().copied().unwrap_or_default();
        key == facts.log.acquisitions[index].key
            && requested_at <= to
            && end.is_none_or(|end| end.at.max(last_seen) + QUEUEING_TIME >= from)
    };

    let shares: Vec<_> = (0..facts.observed.leases.len()).filter(is_present).map(share).collect();
    let permits: u32 = shares.iter().map(|share| share.permits()).sum();
    shares.len() == 1
        || shares.iter().all(|share| *share == Share::Read)
        || (!shares.contains(&Share::All) && permits <= SEMAPHORE_LIMIT)
}

/// Before the first fault, a grantable request must neither fail nor wait in the queue.
pub(super) fn is_blocked_without_cause(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { request, key, options, requested_at, acquired, end, .. } =
        facts.log.acquisitions[index];

    // The last part of the wait, in which the request should already have been granted.
    let (from, at) = match acquired {
        Some(acquired) if options.expects_free_key => {
            let at = acquired.at;
            let from = at.checked_sub(QUEUEING_TIME)?;
            let polls = may_get_no_message(facts, key, from, at);
            (if polls { from.checked_sub(POLL_INTERVAL)? } else { from }, at)
        }
        None if end?.reason == EndReason::Refused && !options.resumes => {
            (requested_at.max(end?.at.saturating_sub(POLL_INTERVAL + QUEUEING_TIME)), end?.at)
        }
        _ => return None,
    };

    let fits = from >= requested_at
        && is_before_all_faults(facts, requested_at, at)
        && facts.log.siblings(request).all(|sibling| has_room(facts, sibling, from, at));
    (fits && !facts.may_be_revoked(index, at)).then_some(at)
}

/// A lease must survive silent connections, since a new connection works immediately.
pub(super) fn is_lost_to_silence(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, end, .. } = facts.log.acquisitions[index];
    let end = end.filter(End::has_lapsed)?;
    (facts.deployment.theme == Theme::Silence && options.renews && options.ttl >= ROBUST_TTL)
        .then_some(end.at)
}
