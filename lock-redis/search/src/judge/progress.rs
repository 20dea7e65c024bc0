//! The rules without which a lease would end, or a key stay taken, for no good reason. Each says
//! when the tenure with a number broke it.

use std::time::Duration;

use leasehold::Loss;

use super::{
    assumption::{Facts, MARGIN, TO_READ},
    events::Kind,
};
use crate::{
    book::{How, Tenure, Time},
    setup::Setup,
};

/// How long a process in contact may take to free what it no longer holds.
const TO_FREE: Duration = Duration::from_secs(6);
/// The same after an outage, for the part of a lease that it has given back.
const TO_NARROW: Duration = Duration::from_secs(2);
/// For how long after the end of a process its last calls may arrive.
const LAST_CALLS: Duration = Duration::from_secs(2);
/// How long after the last fault a free key may be refused, if no process has died.
pub(super) const TO_RECOVER: Duration = Duration::from_secs(8);
/// How long a waiter may wait for a key that is free.
const TO_HAND_OVER: Duration = Duration::from_secs(5);

/// A lease that is kept alive ends early only in a fault. One of 30 s outlives any restart.
pub(super) fn ends_without_cause(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, process, got, end, .. } = facts.pages.tenures[number];
    let at = end
        .filter(|it| terms.renews && matches!(it.loss, Some(Loss::Expired | Loss::Unconfirmed)))?
        .at;
    let from = got?.0.saturating_sub(terms.ttl.max(TO_RECOVER));
    let is_calm = !facts.faults.touch(from, at) && facts.are_servers_calm(from, at);
    let has_only_restarted = facts.site.setup == Setup::One
        && terms.ttl >= Duration::from_secs(30)
        && facts.is_in_contact(process, from, at)
        && facts.must_last(number, at);
    (is_calm || has_only_restarted).then_some(at)
}

/// Behind one address, a replica that has been gone for the margin can't take over.
pub(super) fn is_given_up_without_replicas(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { process, requested_at, end, .. } = facts.pages.tenures[number];
    let at = end.filter(|it| it.loss == Some(Loss::Unconfirmed))?.at;
    let gone = requested_at.checked_sub(MARGIN + TO_READ)?;
    let has_replicas =
        facts.seen.heartbeats.iter().any(|it| it.has_replicas && (gone..at).contains(&it.at));
    let is_known = facts.is_in_contact(process, gone, requested_at)
        && facts.are_servers_settled(gone, requested_at);
    (facts.site.setup == Setup::Address && !has_replicas && is_known).then_some(at)
}

pub(super) fn is_granted_whole(facts: &Facts<'_>, number: usize) -> Option<Time> {
    facts.seen.stored[number].granted_whole
}

/// A process in contact frees what it has given up, for as long as that would have lasted.
pub(super) fn is_left_over(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { key, terms, process, got, narrowed, end, .. } = facts.pages.tenures[number];
    let given_up = narrowed.or(end.map(|end| end.at)).filter(|_| !terms.may_stay)?;
    let lasts_until = match (got, end) {
        (Some(_), Some(end)) => end.valid_until,
        _ => facts.grant(number)?.at + terms.ttl / 2,
    };
    // A process reclaims no release of a grant whose answer it has not read, or had to distrust.
    let is_forgotten = |at| got.is_none() && facts.losses(number, at).next().is_some();
    // An answered release is reclaimed on the server that has answered it, not where its slot is.
    let has_left_its_loss =
        |at| facts.losses(number, at).any(|it| facts.seen.moves[key].touch(it.down, at));
    // The script knows older leases by their tokens, which are then ahead of its clock.
    let has_stepped_back = |at| facts.steps.iter().any(|(step, forward)| !forward && *step <= at);
    facts.seen.stored[number].left_over.iter().copied().find(|at| {
        let from = at.saturating_sub(TO_FREE);
        let is_due =
            end.map_or(given_up, |end| if end.at <= *at { end.at } else { given_up }) <= from;
        // A narrower mode is reclaimed with its lease, and a release only with the next heartbeat.
        let is_held = end.is_none_or(|end| end.at > *at);
        let calm_from = if is_held { at.saturating_sub(TO_NARROW) } else { from };
        let is_narrowed = is_held && end.is_none_or(|end| end.loss.is_none());
        (is_due && !is_held || is_narrowed && given_up <= calm_from)
            && *at < lasts_until
            && facts.is_in_contact(process, from, *at)
            && !facts.blocked[process.0 as usize].touch(from, *at)
            && facts.are_servers_settled(calm_from, *at)
            && !facts.seen.refusals.touch(from, *at)
            && !facts.seen.migrations.touch(given_up, *at)
            && !has_left_its_loss(*at)
            && !is_forgotten(*at)
            && !(has_stepped_back(*at) && facts.losses(number, *at).next().is_some())
    })
}

/// Nobody brings back a lease that was revoked while its holder was dead or frozen, if the
/// revoker is there first.
pub(super) fn is_back_after_revocation(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let (stored, tenure) = (&facts.seen.stored[number], &facts.pages.tenures[number]);
    let (revoked, at) = (stored.revoked?, stored.back_after_revocation?);
    // A server that goes back to before the revocation has the lease itself.
    let is_in_old_data =
        facts.losses(number, at).any(|it| it.kept_until > Time::ZERO && it.kept_until <= revoked);
    let is_dead = facts.life(tenure.process).1 < revoked;
    let is_late = facts.losses(number, at).last().is_some_and(|loss| {
        let mut pauses = facts.frozen[tenure.process.0 as usize].0.iter();
        loss.kind == Kind::Restart
            && pauses
                .any(|(from, to)| *from < revoked && *to > loss.serves.saturating_add(TO_NARROW))
    });
    ((is_dead || is_late) && facts.remembers_revocation(number, at) && !is_in_old_data)
        .then_some(at)
}

/// Others reclaim the lease of a dead process until it could have ended, and for the margin.
pub(super) fn outlives_its_process(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, process, got, .. } = facts.pages.tenures[number];
    let (_, died) = facts.life(process);
    let due =
        died.checked_add((terms.ttl.max(terms.min_hold) + MARGIN) * 102 / 100 + LAST_CALLS)?;

    // A call that is held up can renew a lease after the end of its process.
    let is_prompt = !facts.seen.troubles[process.0 as usize].touch(died, died + LAST_CALLS);
    let is_due = terms.renews && got.is_some() && is_prompt && facts.steps.is_empty();
    (is_due && facts.seen.stored[number].lasts_until > due).then_some(due)
}

pub(super) fn is_refused_without_cause(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { key, terms, requested_at, end, .. } = facts.pages.tenures[number];
    let at = end
        .filter(|it| {
            it.how == How::Refused && terms.must_get_a_free_key && !facts.site.full_quarantine
        })?
        .at;
    let from = at.saturating_sub(TO_RECOVER + terms.wait.min(TO_HAND_OVER));
    let is_free =
        !facts.seen.taken[key].touch(requested_at.max(at.saturating_sub(TO_HAND_OVER)), at);
    // A new epoch may have to wait for the leases of a process that has died.
    let has_died = facts.pages.processes.iter().any(|(.., ended)| *ended < at);
    let waits_for_the_dead =
        (has_died && facts.seen.outages.iter().any(|it| it.down < at)) || !facts.steps.is_empty();
    let is_calm =
        from > Time::ZERO && !facts.faults.touch(from, at) && facts.are_servers_serving(from, at);
    (is_free && is_calm && !waits_for_the_dead).then_some(at)
}
