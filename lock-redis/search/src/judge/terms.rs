//! The rules for what a request asks for: its turn, its deadline, its ttl and its minimum hold.
//! Each says when the tenure with a number broke it.

use std::time::Duration;

use leasehold::Loss;

use super::{assumption::Facts, progress::TO_RECOVER};
use crate::{
    book::{How, Tenure, Time},
    theme::Theme,
};

/// How long a request may take to get its place in the queue.
const QUEUEING_TIME: Duration = Duration::from_millis(300);
/// The default `op_timeout`, for the last call of a wait and for naming the key at fault.
const LAST_CALLS: Duration = Duration::from_secs(2);
/// For how long a first call may wait for its backend to connect.
const ALLOWANCE: Duration = Duration::from_secs(7);
/// The shortest ttl whose renewal outlasts two silent connections in a row.
const ROBUST_TTL: Duration = Duration::from_secs(5);

/// Whether no fault and no grace period was going on in this time, or shortly before.
fn is_calm(facts: &Facts<'_>, from: Time, to: Time) -> bool {
    let before = from.saturating_sub(TO_RECOVER);
    facts.steps.is_empty()
        && !facts.faults.touch(before, to)
        && facts.are_servers_serving(before, to)
        && facts.seen.graces.iter().all(|it| it.begins > to || it.ends + LAST_CALLS < from)
}

/// The tenures that exclude the one with this number, each with the time of its grant.
fn rivals<'a>(facts: &'a Facts<'_>, number: usize) -> impl Iterator<Item = (&'a Tenure, Time)> {
    let own = &facts.pages.tenures[number];
    let all = facts.pages.tenures.iter().zip(&facts.seen.stored);
    all.filter(move |(it, _)| {
        it.key == own.key && it.request != own.request && it.terms.share.excludes(own.terms.share)
    })
    .filter_map(|(tenure, stored)| Some((tenure, stored.grants.first()?.at)))
}

pub(super) fn is_overtaken(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, asked, end, .. } = facts.pages.tenures[number];
    let granted = facts.seen.stored[number].grants.first().map(|it| it.at);
    let until = granted.unwrap_or(end?.at.min(asked + terms.wait).saturating_sub(QUEUEING_TIME));
    if facts.site.is_simple() || !terms.must_get_a_free_key || until < asked + QUEUEING_TIME {
        return None;
    }
    let mut later = rivals(facts, number)
        .filter(|(it, _)| it.asked > asked + QUEUEING_TIME && !it.terms.resumes);
    later.find(|(_, at)| *at < until && is_calm(facts, asked, *at)).map(|(_, at)| at)
}

/// This one holds whatever the servers and the network do.
pub(super) fn outlasts_its_deadline(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, process, asked, got, end, .. } = facts.pages.tenures[number];
    let at = got.map(|(at, _)| at).or(end.filter(|it| it.how == How::Refused).map(|it| it.at))?;
    let wait = terms.wait.max(terms.min_hold) * 102 / 100;
    let due = asked
        .max(facts.life(process).0.saturating_add(ALLOWANCE))
        .saturating_add(wait + LAST_CALLS);
    let is_held_up = [&facts.frozen, &facts.blocked]
        .iter()
        .any(|it| it[process.0 as usize].touch(asked.saturating_sub(ALLOWANCE), at));
    let is_single = facts.pages.siblings(facts.pages.tenures[number].request).len() == 1;
    (at > due && !is_held_up && is_single && facts.pages.has_locker(process)).then_some(at)
}

pub(super) fn ends_within_its_minimum_hold(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, got, .. } = facts.pages.tenures[number];
    let granted =
        got.filter(|_| !terms.min_hold.is_zero() && !terms.resumes).and(facts.grant(number))?.at;
    let mut next = rivals(facts, number).filter(|(_, at)| *at > granted).collect::<Vec<_>>();
    next.sort_by_key(|(_, at)| *at);
    let (_, at) = *next
        .first()
        .filter(|(it, at)| !it.terms.resumes && *at < granted + terms.min_hold * 98 / 100)?;
    (is_calm(facts, granted, at) && !facts.may_be_revoked(number, at)).then_some(at)
}

/// The key of a dead holder would stay taken for too long.
pub(super) fn outlasts_its_ttl(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let at = facts.seen.stored[number].too_long?;
    is_calm(facts, facts.pages.tenures[number].asked, at).then_some(at)
}

/// A new connection works at once, or a majority of a quorum does.
pub(super) fn is_lost_to_silence(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, end, .. } = facts.pages.tenures[number];
    let end = end.filter(|it| matches!(it.loss, Some(Loss::Expired | Loss::Unconfirmed)))?;
    (facts.site.theme == Theme::Silence && terms.renews && terms.ttl >= ROBUST_TTL)
        .then_some(end.at)
}
