//! The rules for what a request asks for: its turn, its deadline and its ttl.
//! Each says when the tenure with a number broke it.

use std::time::Duration;

use leasehold::Loss;

use super::{
    assumption::Facts,
    progress::TO_RECOVER,
    promptness::{POLL, may_get_no_message},
};
use crate::{
    book::{How, LIMIT, Tenure, Time},
    share::Share,
    theme::Theme,
};

/// How long a request may take to get its place in the queue.
pub(super) const QUEUEING_TIME: Duration = Duration::from_millis(300);
/// The default `op_timeout`, for the last call of a wait and for naming the key at fault.
const LAST_CALLS: Duration = Duration::from_secs(2);
/// For how long a first call may wait for its backend to connect.
const ALLOWANCE: Duration = Duration::from_secs(7);
/// The shortest ttl whose renewal outlasts two silent connections in a row.
const ROBUST_TTL: Duration = Duration::from_secs(5);

/// Whether no fault and no quarantine was going on in this time, or shortly before.
pub(super) fn is_calm(facts: &Facts<'_>, from: Time, to: Time) -> bool {
    let before = from.saturating_sub(TO_RECOVER);
    facts.steps.is_empty()
        && !facts.faults.touch(before, to)
        && facts.seen.troubles.iter().all(|it| !it.touch(from, to))
        && facts.are_servers_serving(before, to)
        && !facts.has_quarantine(from.saturating_sub(LAST_CALLS), to)
}

/// The other tenures on the key of the one with this number, each with the time of its grant.
fn rivals<'a>(facts: &'a Facts<'_>, number: usize) -> impl Iterator<Item = (&'a Tenure, Time)> {
    let own = &facts.pages.tenures[number];
    let all = facts.pages.tenures.iter().zip(&facts.seen.stored);
    all.filter(move |(it, _)| it.key == own.key && it.request != own.request)
        .filter_map(|(tenure, stored)| Some((tenure, stored.grants.first()?.at)))
}

pub(super) fn is_overtaken(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, requested_at, end, .. } = facts.pages.tenures[number];
    let granted = facts.seen.stored[number].grants.first().map(|it| it.at);
    let until =
        granted.unwrap_or(end?.at.min(requested_at + terms.wait).saturating_sub(QUEUEING_TIME));
    if facts.site.is_simple() || !terms.must_get_a_free_key || until < requested_at + QUEUEING_TIME
    {
        return None;
    }
    let mut later = rivals(facts, number)
        .filter(|(it, _)| it.requested_at > requested_at + QUEUEING_TIME && !it.terms.resumes);
    later.find(|(_, at)| *at < until && is_calm(facts, requested_at, *at)).map(|(_, at)| at)
}

/// It could not leave the queue, and would join it again.
pub(super) fn is_misplaced(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let at = facts.seen.stored[number].misplaced?;
    (!facts.has_key_moved(number, at)).then_some(at)
}

/// This one holds whatever the servers and the network do.
pub(super) fn outlasts_its_deadline(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, process, requested_at, .. } = facts.pages.tenures[number];
    let at = facts.pages.tenures[number].decided()?;
    let wait = terms.wait.max(terms.min_hold) * 102 / 100;
    let due = requested_at
        .max(facts.life(process).0.saturating_add(ALLOWANCE))
        .saturating_add(wait + LAST_CALLS);
    let is_held_up = [&facts.frozen, &facts.blocked]
        .iter()
        .any(|it| it[process.0 as usize].touch(requested_at.saturating_sub(ALLOWANCE), at));
    let is_single = facts.pages.siblings(facts.pages.tenures[number].request).len() == 1;
    (at > due && !is_held_up && is_single && facts.pages.has_locker(process)).then_some(at)
}

/// On well servers, a wait ends a few round trips after its deadline, also one for several keys.
pub(super) fn ends_late(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, requested_at, .. } = facts.pages.tenures[number];
    let at = facts.pages.tenures[number].decided()?;
    let due = requested_at + terms.wait * 102 / 100 + facts.site.latency * 20 + QUEUEING_TIME / 2;
    (at > due && !terms.wait.is_zero() && is_before_all_faults(facts, requested_at, at))
        .then_some(at)
}

/// On well servers a lease is gone at once when its program is done, and its minimum hold is over.
pub(super) fn is_freed_late(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, requested_at, got, end, .. } = facts.pages.tenures[number];
    // A lease that no caller has received has no hold.
    let hold = if got.is_some() || terms.resumes { terms.min_hold } else { Duration::ZERO };
    let due = end?.at.max(facts.grant(number)?.at + hold) + QUEUEING_TIME;
    let at = *facts.seen.stored[number].left_over.iter().find(|at| **at > due)?;
    let is_released = !terms.may_stay || !(terms.min_hold.is_zero() || terms.hands_over);
    (is_released && is_before_all_faults(facts, requested_at, at)).then_some(at)
}

fn is_before_all_faults(facts: &Facts<'_>, from: Time, to: Time) -> bool {
    is_calm(facts, from, to) && !facts.faults.touch(Time::ZERO, to)
}

/// Whether the key of a tenure had room for it in all of this time, beside all who may have held it
/// or waited for it.
fn has_room(facts: &Facts<'_>, number: usize, from: Time, to: Time) -> bool {
    let share = |number: usize| {
        let Tenure { terms, first_share, narrowed, .. } = facts.pages.tenures[number];
        if narrowed.is_some_and(|at| at <= from) { terms.share } else { first_share }
    };
    let is_there = |other: &usize| {
        let Tenure { key, requested_at, end, .. } = facts.pages.tenures[*other];
        let last_seen = facts.seen.stored[*other].left_over.last().copied().unwrap_or_default();
        key == facts.pages.tenures[number].key
            && requested_at <= to
            && end.is_none_or(|end| end.at.max(last_seen) + QUEUEING_TIME >= from)
    };
    let all: Vec<_> = (0..facts.seen.stored.len()).filter(is_there).map(share).collect();
    all.len() == 1
        || all.iter().all(|it| *it == Share::Read)
        || (!all.contains(&Share::All) && all.iter().map(|it| it.permits()).sum::<u32>() <= LIMIT)
}

/// Before the first fault, no request is refused that fits, and none waits in a queue.
pub(super) fn is_kept_out(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { request, key, terms, requested_at, got, end, .. } = facts.pages.tenures[number];
    let (from, at) = match got {
        Some((at, _)) if terms.must_get_a_free_key => {
            let from = at.checked_sub(QUEUEING_TIME)?;
            let polls = may_get_no_message(facts, key, from, at);
            (if polls { from.checked_sub(POLL)? } else { from }, at)
        }
        None if end?.how == How::Refused && !terms.resumes => {
            (requested_at.max(end?.at.saturating_sub(POLL + QUEUEING_TIME)), end?.at)
        }
        _ => return None,
    };
    let fits = from >= requested_at
        && is_before_all_faults(facts, requested_at, at)
        && facts.pages.siblings(request).all(|it| has_room(facts, it, from, at));
    (fits && !facts.may_be_revoked(number, at)).then_some(at)
}

/// The key of a dead holder would stay taken for too long.
pub(super) fn outlasts_its_ttl(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let at = facts.seen.stored[number].too_long?;
    is_calm(facts, facts.pages.tenures[number].requested_at, at).then_some(at)
}

/// A new connection works at once, or a majority of a quorum does.
pub(super) fn is_lost_to_silence(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, end, .. } = facts.pages.tenures[number];
    let end = end.filter(|it| matches!(it.loss, Some(Loss::Expired | Loss::Unconfirmed)))?;
    (facts.site.theme == Theme::Silence && terms.renews && terms.ttl >= ROBUST_TTL)
        .then_some(end.at)
}
