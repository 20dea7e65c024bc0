//! The rules by which a process that is hardly disturbed loses no time. Each says when the tenure
//! with a number broke it.

use std::time::Duration;

use super::{assumption::Facts, guards::is_undisturbed, progress::TO_RECOVER, safety::TO_ACT};
use crate::{
    book::{How, Process, Tenure, Time},
    theme::Theme,
};

/// How long a waiter may take to learn that its key is free, beside its round trips.
const TO_NOTICE: Duration = Duration::from_millis(300);
/// The longest time between two polls of a waiter.
pub(super) const POLL: Duration = Duration::from_millis(1_100);
/// For how long a reset can hold a process back. It connects more slowly if it has to do so often.
const AFTER_A_RESET: Duration = Duration::from_secs(4);

/// A waiter in a queue learns of a free key by a message, and so does not wait for its next poll.
pub(super) fn waits_for_a_free_key(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { key, terms, process, requested_at, end, .. } = facts.pages.tenures[number];
    let is_queued = !facts.site.is_simple() && terms.must_get_a_free_key;
    let granted = facts.seen.stored[number].grants.first().map(|it| it.at);
    let until = granted.into_iter().chain(end.map(|it| it.at)).min().filter(|_| is_queued)?;
    let to_notice = TO_NOTICE + facts.site.latency * 10;
    let beginnings = (0..).map(|step| requested_at + TO_NOTICE * step / 4);
    let mut spans = beginnings.map(|from| (from, from + to_notice)).take_while(|it| it.1 <= until);
    let (_, at) = spans.find(|&(from, to)| {
        !facts.seen.taken[key].touch(from, to)
            && facts.is_in_contact(process, from, to)
            && is_hardly_disturbed(facts, process, to)
            && !may_get_no_message(facts, key, from, to)
    })?;
    Some(at)
}

/// Whatever has happened before, a waiter goes on asking.
pub(super) fn stops_asking(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { key, terms, requested_at, got, end, .. } = facts.pages.tenures[number];
    // A guard can be revoked before it arrives. Its request does not wait any more.
    let end = end.filter(|end| end.how != How::Done);
    let ended =
        got.map(|(at, _)| at).or(end.map(|it| it.at)).filter(|_| terms.must_get_a_free_key)?;
    let at = ended.min(requested_at + terms.wait).checked_sub(TO_NOTICE)?;
    let from = at.checked_sub(TO_ACT).filter(|from| *from >= requested_at)?;
    (!facts.seen.taken[key].touch(from, at)
        && is_undisturbed(facts, number, from, at)
        && facts.steps.is_empty())
    .then_some(at)
}

/// Whether the waiters for a key may rightly be left to their polls in this time.
pub(super) fn may_get_no_message(facts: &Facts<'_>, key: usize, from: Time, to: Time) -> bool {
    let has_ended = |is_one: fn(&Tenure) -> bool| {
        let its = facts.pages.tenures.iter().filter(|it| it.key == key && is_one(it));
        its.filter_map(|it| it.end).any(|end| end.at <= to && from <= end.at + POLL)
    };
    let is_held_up = |it: &Tenure| {
        let until = it.got.map(|(at, _)| at).or(it.end.map(|end| end.at)).unwrap_or(Time::MAX);
        let waits = it.key == key && (it.requested_at..until).contains(&from);
        waits && !is_hardly_disturbed(facts, it.process, to)
    };
    // Only the first waiter learns when a minimum hold ends. It may leave before, or be held up.
    let first_may_miss_it = has_ended(|it| it.terms.may_stay && it.got.is_some())
        && (has_ended(|it| it.got.is_none() && !it.terms.wait.is_zero())
            || facts.pages.tenures.iter().any(is_held_up));
    // A first replica changes the epoch id. A process that has the earlier one hands nothing on.
    let may_get_a_first_replica =
        facts.site.replicas > 0 && facts.seen.outages.iter().any(|it| it.down <= to);
    may_get_a_first_replica || first_may_miss_it
}

/// A call is sent again if its connection breaks, and there is time for that once.
pub(super) fn fails_without_cause(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { process, failed, met_quarantine, .. } = facts.pages.tenures[number];
    failed.filter(|at| !met_quarantine && is_hardly_disturbed(facts, process, *at))
}

/// Whether the servers have been well for some time, and nothing worse than one reset has happened
/// to this process.
fn is_hardly_disturbed(facts: &Facts<'_>, process: Process, at: Time) -> bool {
    let Facts { site, seen, .. } = facts;
    let has_only_resets = site.theme == Theme::Resets;
    let from = at.saturating_sub(if has_only_resets { AFTER_A_RESET } else { TO_RECOVER });
    let troubles = seen.troubles[process.0 as usize].0.iter();
    let recent = troubles.filter(|(begins, ends)| *begins <= at && *ends >= from);
    let mut instants = recent.flat_map(|(begins, ends)| [begins, ends]);
    let first = instants.next();
    instants.all(|it| Some(it) == first)
        && (has_only_resets || !facts.faults.touch(from, at))
        && facts.steps.is_empty()
        && facts.are_servers_serving(from, at)
        && !facts.has_quarantine(from, at)
}
