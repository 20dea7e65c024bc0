//! Judges a run: by what the programs have seen, and by the state of the servers after each step.

mod assumption;
mod events;
mod watcher;

use std::time::Duration;

use leasehold::Loss;
use leasehold_testkit::harness::{Finding, Run};

use self::assumption::{CONFIRMED_FOR, Facts};
pub(crate) use self::watcher::Watcher;
use crate::{
    book::{Book, End, How, Tenure, Time},
    case::{Setup, Site},
};

/// How long a process in contact may take to free what it no longer holds.
const TO_FREE: Duration = Duration::from_secs(6);
/// How long after the last fault a free key may be refused, if no process has died.
const TO_RECOVER: Duration = Duration::from_secs(8);
/// How long a waiter may wait for a key that is free.
const TO_HAND_OVER: Duration = Duration::from_secs(5);

/// A rule that a tenure can break: its name, and when the tenure with a number broke it.
type Rule = (&'static str, fn(&Facts<'_>, usize) -> Option<Time>);

const RULES: [Rule; 11] = [
    ("a valid lease is missing on an open server", is_missing),
    ("a replaced primary was believed", is_of_a_replaced_primary),
    ("a holder is not in the registry", is_unregistered),
    ("a token has not grown", has_an_old_token),
    ("a release has hidden a loss", hides_a_loss),
    ("a lease was lost without a cause", is_lost_without_cause),
    ("a renewed lease has ended without a cause", ends_without_cause),
    ("a waiter of another process got more than an offer", is_granted_whole),
    ("a key stays taken", is_left_over),
    ("a revoked lease has come back", is_back_after_revocation),
    ("a free key was refused", is_refused_without_cause),
];

/// Adds to the findings of the run. Each rule gives one at most.
pub(crate) fn judge(run: &mut Run, site: &Site, book: &Book, watcher: &Watcher) {
    let (pages, state) = (book.open(), watcher.state());
    let facts = Facts::new(run, site, &pages, &state.seen);
    // The rule `is_left_over` knows what excuses those.
    run.findings.retain(|finding| !matches!(finding, Finding::Orphan { .. }));
    let is_fault =
        |(at, parties): &&(Time, Vec<usize>)| parties.iter().all(|it| facts.must_last(*it, *at));
    let overlap = pages.overlaps.iter().find(is_fault).map(|(at, parties)| {
        let parties: Vec<_> = parties.iter().map(|it| describe(&facts, *it)).collect();
        format!("two processes hold one lock: at {at:?}, {}", parties.join(", and "))
    });
    let broken = RULES.iter().filter_map(|(rule, when)| {
        let each = (0..state.seen.stored.len()).filter_map(|it| Some((when(&facts, it)?, it)));
        each.min().map(|(at, number)| format!("{rule}: at {at:?}, {}", describe(&facts, number)))
    });
    let failed =
        state.seen.failed_scripts.first().map(|error| format!("a command has failed: {error}"));
    run.findings.extend(overlap.into_iter().chain(broken).chain(failed).map(Finding::Failed));
}

fn describe(facts: &Facts<'_>, number: usize) -> String {
    let Tenure { request, key, process, terms, asked, got, end, .. } = &facts.pages.tenures[number];
    let (key, client, share, ttl) = (&facts.pages.keys[*key].0, process.0, terms.share, terms.ttl);
    let got = got.map_or_else(String::new, |(at, _)| format!(", held from {at:?}"));
    let end =
        end.map_or_else(String::new, |it| format!(", ended at {:?} (loss: {:?})", it.at, it.loss));
    format!(
        "request {request} of client {client} for {key} ({share:?}, ttl {ttl:?}), asked at {asked:?}{got}{end}"
    )
}

fn is_missing(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let missing = facts.seen.stored[number].missing;
    missing.filter(|at| facts.must_last(number, *at) && !facts.may_be_displaced(number, *at))
}

fn is_of_a_replaced_primary(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let (at, _) = facts.pages.tenures[number].got.filter(|_| facts.site.setup.has_majority())?;
    (facts.grant(number)?.replaced_for? > CONFIRMED_FOR).then_some(at)
}

fn is_unregistered(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let (at, asked) = (facts.seen.stored[number].unregistered?, facts.pages.tenures[number].asked);
    let is_undisturbed = facts.losses(number, at).next().is_none()
        && !facts.seen.migrations.touch(asked.saturating_sub(TO_FREE), at);
    (is_undisturbed && facts.steps.is_empty()).then_some(at)
}

fn has_an_old_token(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let tenure = &facts.pages.tenures[number];
    let (at, token) = tenure.got?;
    // A server that has lost its data has only its clock to go by.
    if !facts.steps.is_empty()
        && facts.seen.outages.iter().any(|it| it.has_lost_data() && it.down <= at)
    {
        return None;
    }
    let mut earlier =
        facts.pages.tenures.iter().filter(|it| it.key == tenure.key).filter_map(|it| it.got);
    earlier.any(|(got, theirs)| got < tenure.asked && theirs >= token).then_some(at)
}

/// A holder learns that another had its key, unless the server that knew has lost that too.
fn hides_a_loss(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { rival, end, terms, .. } = facts.pages.tenures[number];
    let (rival, end) = (rival?, end.filter(|it| it.loss.is_none() && !terms.may_stay)?);
    let (_, at) = end.answer.filter(|(was_held, _)| *was_held)?;
    let is_forgotten = facts.seen.outages.iter().any(|it| {
        let goes_on = matches!(it.kind, events::Kind::Failover { demoted, .. } if demoted >= rival);
        it.has_lost_data() && it.down <= at && (it.back >= rival || goes_on)
    });
    (!is_forgotten && facts.site.setup != Setup::Quorum && facts.steps.is_empty()).then_some(at)
}

fn is_lost_without_cause(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let End { at, loss, answer, valid_until, .. } = facts.pages.tenures[number].end?;
    let at = match (loss, answer) {
        (Some(Loss::Revoked | Loss::Refused), _) => at,
        (None, Some((false, answered))) if answered < valid_until => answered,
        _ => return None,
    };
    let is_alive = facts.life(facts.pages.tenures[number].process).1 > at;
    (is_alive && facts.must_last(number, at) && !facts.may_be_displaced(number, at)).then_some(at)
}

/// A lease that is kept alive ends early only in a fault. One of 30 s outlives any restart.
fn ends_without_cause(facts: &Facts<'_>, number: usize) -> Option<Time> {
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

fn is_granted_whole(facts: &Facts<'_>, number: usize) -> Option<Time> {
    facts.seen.stored[number].granted_whole
}

/// A process in contact frees what it has given up, for as long as that would have lasted.
fn is_left_over(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, process, got, narrowed, end, .. } = facts.pages.tenures[number];
    let given_up = narrowed.or(end.map(|end| end.at)).filter(|_| !terms.may_stay)?;
    let lasts_until = match (got, end) {
        (Some(_), Some(end)) => end.valid_until,
        _ => facts.grant(number)?.at + terms.ttl / 2,
    };
    facts.seen.stored[number].left_over.iter().copied().find(|at| {
        let from = at.saturating_sub(TO_FREE);
        let is_due =
            end.map_or(given_up, |end| if end.at <= *at { end.at } else { given_up }) <= from;
        is_due
            && *at < lasts_until
            && facts.is_in_contact(process, from, *at)
            && facts.are_servers_calm(from, *at)
    })
}

/// Nobody brings back a lease that was revoked after its holder's death, while the revoker is there.
fn is_back_after_revocation(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let (stored, tenure) = (&facts.seen.stored[number], &facts.pages.tenures[number]);
    let (revoked, at) = (stored.revoked?, stored.back_after_revocation?);
    let is_remembered = facts.pages.revocations.iter().any(|it| {
        let answered = it
            .answered
            .filter(|answered| it.key == tenure.key && (it.asked..=*answered).contains(&revoked));
        answered.is_some_and(|answered| facts.are_servers_calm(it.asked, answered))
            && facts.is_in_contact(it.by, it.asked, at)
    });
    // A server that goes back to before the revocation has the lease itself.
    let is_in_old_data =
        facts.losses(number, at).any(|it| it.kept_until > Time::ZERO && it.kept_until <= revoked);
    let is_dead = facts.life(tenure.process).1 < revoked;
    (is_dead && is_remembered && !is_in_old_data && !facts.seen.migrations.touch(revoked, at))
        .then_some(at)
}

fn is_refused_without_cause(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { key, terms, asked, end, .. } = facts.pages.tenures[number];
    let at = end
        .filter(|it| {
            it.how == How::Refused && terms.must_get_a_free_key && !facts.site.full_quarantine
        })?
        .at;
    let from = at.saturating_sub(TO_RECOVER + terms.wait.min(TO_HAND_OVER));
    let is_free = !facts.seen.taken[key].touch(asked.max(at.saturating_sub(TO_HAND_OVER)), at);
    // A new epoch may have to wait for the leases of a process that has died.
    let has_died = facts.pages.processes.iter().any(|(.., ended)| *ended < at);
    let waits_for_the_dead =
        (has_died && facts.seen.outages.iter().any(|it| it.down < at)) || !facts.steps.is_empty();
    let is_calm =
        from > Time::ZERO && !facts.faults.touch(from, at) && facts.are_servers_calm(from, at);
    (is_free && is_calm && !waits_for_the_dead).then_some(at)
}
