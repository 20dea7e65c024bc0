//! The rules without which two could hold one lock. Each says when the tenure with a number broke
//! it.

use std::time::Duration;

use leasehold::Loss;

use super::{
    assumption::{Facts, MARGIN, TO_READ},
    events::{Heartbeat, Kind, Outage, Quarantine},
};
use crate::{
    book::{End, Process, Tenure, Time},
    setup::Setup,
    theme::Theme,
};

/// How long a process that is in contact again may take to reach its server, and to act.
pub(super) const TO_ACT: Duration = Duration::from_secs(6);

pub(super) fn is_missing(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let missing = facts.seen.stored[number].missing.first().copied();
    missing.filter(|at| facts.must_last(number, *at) && !facts.may_be_displaced(number, *at))
}

/// A quarantine leaves a holder the time to repeat two calls.
pub(super) fn is_lost_to_a_refusal(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let at = *facts.seen.stored[number].missing.first()?;
    let recently = at.saturating_sub(Duration::from_secs(4))..=at;
    let refusals =
        facts.seen.refused_scripts.iter().filter(|&refused| recently.contains(refused)).count();

    (facts.site.theme == Theme::Refusals && refusals <= 2 && !facts.is_excepted(number, at))
        .then_some(at)
}

pub(super) fn is_unregistered(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { process, requested_at, .. } = facts.pages.tenures[number];
    let at = facts.seen.stored[number].unregistered?;
    // A flush ends no connection, so a process learns of it only by its next heartbeat.
    let is_unnoticed = |loss: &Outage| {
        let notices =
            |it: &Heartbeat| it.client == process.0 && (loss.back..requested_at).contains(&it.at);
        loss.kind == Kind::Flush && loss.back <= at && !facts.seen.heartbeats.iter().any(notices)
    };
    let is_undisturbed = facts.losses(number, at).next().is_none()
        && !facts.may_be_revoked(number, at)
        && !facts.has_two_newest_primaries(requested_at, at)
        && !facts.seen.outages.iter().any(is_unnoticed)
        && !facts.seen.migrations.touch(requested_at.saturating_sub(TO_ACT), at);
    (is_undisturbed && facts.steps.is_empty()).then_some(at)
}

/// A process that holds nothing may still take a lock on an old primary.
pub(super) fn is_unregistered_beside_replicas(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { process, got, .. } = facts.pages.tenures[number];
    let (got, _) = got?;
    let mut its = facts.seen.heartbeats.iter().filter(|it| it.client == process.0);
    let at = its.find(|it| it.has_replicas && !it.is_registered && it.at > got + TO_READ)?.at;
    facts.is_in_contact(process, got, at).then_some(at)
}

/// It would be granted again at that place, and an offer would cut it short.
pub(super) fn is_still_queued(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let at = facts.seen.stored[number].still_queued?;
    (!facts.has_key_moved(number, at)).then_some(at)
}

pub(super) fn has_grown(facts: &Facts<'_>, number: usize) -> Option<Time> {
    facts.seen.stored[number].grown
}

pub(super) fn has_an_old_token(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let tenure = &facts.pages.tenures[number];
    let (at, token) = tenure.got?;
    // A server that has lost its data has only its clock to go by, and those of its clients.
    let is_set_right = |step: Time| {
        let [Outage { down, back, .. }] = facts.seen.outages[..] else { return false };
        let from = down.saturating_sub(TO_READ);
        let mut earlier = facts.pages.processes.iter().filter(|it| it.1 <= from);
        (down..back).contains(&step)
            && earlier.any(|it| facts.is_in_contact(it.0, from, back + TO_READ))
    };
    if facts.steps.iter().any(|(step, _)| !is_set_right(*step))
        && facts.seen.outages.iter().any(|it| it.has_lost_data() && it.down <= at)
    {
        return None;
    }
    let mut earlier =
        facts.pages.tenures.iter().filter(|it| it.key == tenure.key).filter_map(|it| it.got);
    earlier.any(|(got, theirs)| got < tenure.requested_at && theirs >= token).then_some(at)
}

/// A holder learns that another may have had its key, unless yet another epoch has begun since.
pub(super) fn hides_a_loss(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { requested_at, rival, end, terms, .. } = facts.pages.tenures[number];
    let rival = rival.or(facts.seen.stored[number].passed_over);
    let (rival, end) = (rival?, end.filter(|it| it.loss.is_none() && !terms.may_stay)?);
    let (_, at) = end.answer.filter(|(was_held, _)| *was_held)?;
    let is_forgotten = facts.seen.outages.iter().any(|it| {
        let goes_on = matches!(it.kind, Kind::Failover { demoted, .. } if demoted >= rival);
        it.down <= at && (it.back >= rival || goes_on)
    });
    // A process that comes back from such a primary begins another epoch too.
    let is_forgotten = is_forgotten || facts.has_two_newest_primaries(requested_at, at);
    (!is_forgotten && facts.site.setup != Setup::Quorum && facts.steps.is_empty()).then_some(at)
}

pub(super) fn is_lost_without_cause(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let End { at, loss, answer, valid_until, .. } = facts.pages.tenures[number].end?;
    // A release that comes before the reclaim can't tell that nobody has had the key.
    let may_come_first = |until| {
        let is_unnoticed =
            |it: &Outage| it.kind == Kind::Flush || facts.seen.refusals.touch(it.back, until);
        facts.losses(number, until).any(is_unnoticed)
    };
    let at = match (loss, answer) {
        // After a pause, a process may read that answer before it looks at its clock.
        (Some(Loss::Refused), _) if facts.seen.stored[number].has_run_out => return None,
        (Some(Loss::Revoked | Loss::Refused), _) => at,
        (None, Some((false, responded_at)))
            if responded_at < valid_until && !may_come_first(responded_at) =>
        {
            responded_at
        }
        _ => return None,
    };
    let is_alive = facts.life(facts.pages.tenures[number].process).1 > at;
    (is_alive && facts.must_last(number, at) && !facts.may_be_displaced(number, at)).then_some(at)
}

/// A process that has read of a lease brings it back however late it comes, if the key is free.
pub(super) fn is_not_brought_back(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let tenure = &facts.pages.tenures[number];
    facts.seen.stored[number].missing.iter().copied().find(|&at| {
        let [loss] = facts.losses(number, at).collect::<Vec<_>>()[..] else { return false };
        let read_from = loss.down.saturating_sub(TO_READ);
        // An idle process sends no heartbeat until it notices a flush.
        let is_back = |process: Process| {
            let mut its = facts.seen.heartbeats.iter().filter(|it| it.client == process.0);
            let first = its.find(|it| it.at >= loss.back && it.at + Duration::from_secs(1) <= at);
            let from = first.map_or(at.saturating_sub(TO_ACT), |it| it.at);
            from >= loss.back && facts.is_in_contact(process, from, at)
        };
        let is_witness = |(process, started, _): &(Process, Time, Time)| {
            let before_the_loss = loss.down.saturating_sub(Duration::from_nanos(1));
            *started <= read_from
                && facts.is_in_contact(*process, read_from, before_the_loss)
                && is_back(*process)
        };
        let is_taken = (0..facts.seen.stored.len()).any(|other| {
            let mut grants = facts.seen.stored[other].grants.iter();
            facts.pages.tenures[other].key == tenure.key
                && grants.any(|it| (loss.down..=at).contains(&it.at))
        });
        // In an open epoch, that is left to the first process that comes.
        let opened =
            facts.seen.quarantines.iter().rfind(|it| it.ends <= at).map_or(at, |it| it.ends);
        let mut late = facts.seen.heartbeats.iter().filter(|it| (opened..at).contains(&it.at));
        late.all(|it| facts.stays_in_contact(it, at))
            && facts.site.setup == Setup::One
            && facts.site.theme != Theme::Fleet
            && !facts.site.full_quarantine
            && facts.steps.is_empty()
            && !is_taken
            && !facts.may_be_revoked(number, at)
            && facts.are_servers_calm(loss.back + Duration::from_nanos(1), at)
            && facts.is_published(number, loss, read_from + Duration::from_secs(1))
            && facts.pages.processes.iter().any(is_witness)
    })
}

/// A holder whose key may have been granted to another learns of that when it is in contact again.
pub(super) fn is_not_told(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { rival, end, process, .. } = facts.pages.tenures[number];
    let rival = rival.or(facts.seen.stored[number].passed_over);
    let (rival, at) = (rival?, end.filter(|it| it.loss.is_none() && it.valid_until > it.at)?.at);
    let from = at.saturating_sub(TO_ACT);
    let is_due = rival <= from
        && facts.pages.has_locker(process)
        && facts.is_in_contact(process, from, at)
        && !facts.blocked[process.0 as usize].touch(from, at)
        && facts.are_servers_settled(rival, at);
    (is_due && facts.site.setup != Setup::Quorum && facts.steps.is_empty()).then_some(at)
}

pub(super) fn is_over_the_limit(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let at = facts.seen.stored[number].over_the_limit?;
    (facts.steps.is_empty() && !facts.has_key_moved(number, at)).then_some(at)
}

/// Whether a replaced primary behind one address may have been a replica for so short a time that
/// its clients have not noticed.
fn serves_again_at_once(facts: &Facts<'_>, outage: &Outage) -> bool {
    let last_second = outage.back.saturating_sub(Duration::from_secs(1))..outage.back;
    let is_recent = |it: &Outage| match it.kind {
        Kind::Failover { demoted, .. } => last_second.contains(&demoted),
        Kind::Restart | Kind::Flush => false,
    };
    facts.site.setup == Setup::Address
        && matches!(outage.kind, Kind::Failover { .. })
        && facts.seen.outages.iter().any(is_recent)
}

/// A server that may have lost leases grants nothing before an epoch has opened there.
pub(super) fn is_granted_while_closed(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let grant = facts.seen.stored[number].grants.first().filter(|it| it.replaced_for.is_none())?;
    let outage =
        facts.seen.outages.iter().rfind(|it| it.shard == grant.shard && it.back < grant.at)?;
    let has_opened = |it: &Quarantine| {
        it.shard == grant.shard && it.has_opened && (outage.back..=grant.at).contains(&it.ends)
    };
    // A slot brings its floor along, and the registry if that had left with it before a flush.
    let came_with_a_slot = outage.kind == Kind::Flush
        && (facts.seen.moves[facts.pages.tenures[number].key].touch(outage.back, grant.at)
            || facts.seen.registry_returns.iter().any(|at| (outage.back..=grant.at).contains(at)));
    (!came_with_a_slot
        && !serves_again_at_once(facts, outage)
        && !facts.seen.quarantines.iter().any(has_opened))
    .then_some(grant.at)
}

/// An old primary that goes on would not see the renewal, and would grant the key at its old end.
pub(super) fn is_renewed_too_soon(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let pause = |outage: &Outage| match (facts.site.setup, outage.kind) {
        (_, Kind::Restart | Kind::Flush) => Duration::ZERO,
        (Setup::Address, _) if facts.site.full_quarantine => MARGIN,
        // The old primary's last confirmation counts, unless that server follows the new one.
        (Setup::Sentinels, Kind::Failover { demoted, .. }) => demoted
            .saturating_sub(outage.back)
            .clamp(Duration::from_secs(1), Duration::from_secs(3)),
        _ => Duration::from_secs(1),
    };

    let is_too_soon = |(shard, at): &&(usize, Time)| {
        let last =
            facts.seen.outages.iter().rfind(|outage| outage.shard == *shard && outage.back < *at);
        last.is_some_and(|outage| {
            *at < outage.back + pause(outage) && !serves_again_at_once(facts, outage)
        })
    };
    let renewed = facts.seen.stored[number].renewed.iter().find(is_too_soon);
    renewed.map(|(_, at)| *at).filter(|_| facts.steps.is_empty())
}
