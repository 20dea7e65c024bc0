//! Rules for mutual exclusion: each violation could give one lock to two holders, or hide that
//! from them.

use std::time::Duration;

use leasehold::Loss;

use super::manifests::is_listed;
use crate::{
    client_log::{Acquired, Acquisition, End, Process, ReleaseResponse, Time},
    oracle::{
        facts::{CATCH_UP_TIME, COPY_TIME, Facts, QUARANTINE_MARGIN},
        observations::{Heartbeat, Outage, OutageKind, Renewal},
    },
    setup::Setup,
    theme::Theme,
};

/// An open server must have every valid lease that the setup's assumption covers.
pub(super) fn is_missing(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let missing = facts.observed.leases[index].missing.first().copied();
    missing.filter(|at| facts.must_survive(index, *at) && !facts.may_be_displaced(index, *at))
}

/// No query may find a key free whose lease must survive, unless an old primary could respond.
pub(super) fn is_called_free(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let responses =
        facts.log.free_responses.iter().filter(|response| response.acquisition == index);
    responses
        .filter(|response| {
            !facts.observed.old_primaries.overlaps(response.requested_at, response.responded_at)
        })
        .map(|response| response.responded_at)
        .find(|&at| {
            facts.is_promised(index, at)
                || (facts.must_survive(index, at) && !facts.may_be_displaced(index, at))
        })
}

/// A quarantine leaves a holder enough time to retry two rejected calls.
pub(super) fn is_lost_to_a_rejection(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let at = *facts.observed.leases[index].missing.first()?;
    let recently = at.saturating_sub(Duration::from_secs(4))..=at;
    let rejections = facts.observed.rejected_scripts.iter().filter(|&time| recently.contains(time));

    let applies = facts.deployment.theme == Theme::Refusals && rejections.count() <= 2;
    (applies && !facts.is_excepted(index, at)).then_some(at)
}

/// A holder must be in the registry for as long as its guard is valid.
pub(super) fn is_unregistered(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { process, requested_at, .. } = facts.log.acquisitions[index];
    let at = facts.observed.leases[index].unregistered?;

    // A flush closes no connection, so a process learns of it only from its next heartbeat.
    let is_unnoticed = |loss: &Outage| {
        let notices = |beat: &Heartbeat| {
            beat.client == process.client && (loss.back..requested_at).contains(&beat.at)
        };
        loss.kind == OutageKind::Flush && loss.back <= at && !facts.heartbeats().any(notices)
    };

    let is_undisturbed = facts.losses(index, at).next().is_none()
        && !facts.may_be_revoked(index, at)
        && !facts.has_two_newest_primaries(requested_at, at)
        && !facts.outages().any(is_unnoticed)
        && !facts.observed.migrations.overlaps(requested_at.saturating_sub(CATCH_UP_TIME), at);
    (is_undisturbed && facts.clock_steps.is_empty()).then_some(at)
}

/// With replicas, a process must stay registered even while it holds nothing, since it could take a
/// lock on an old primary.
pub(super) fn is_unregistered_with_replicas(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { process, acquired, .. } = facts.log.acquisitions[index];
    let acquired_at = acquired?.at;

    let at = facts
        .heartbeats_of(process.client)
        .find(|beat| {
            beat.has_replicas && beat.registered_for.is_zero() && beat.at > acquired_at + COPY_TIME
        })?
        .at;
    facts.is_in_contact(process, acquired_at, at).then_some(at)
}

/// A holder must leave the queue. Otherwise it would get an offer, which would shorten its lease.
pub(super) fn is_still_queued(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let at = facts.observed.leases[index].still_queued?;
    (!facts.has_key_moved(index, at)).then_some(at)
}

/// A lease must never have more permits than it was granted.
pub(super) fn has_grown(facts: &Facts<'_>, index: usize) -> Option<Time> {
    facts.observed.leases[index].grown
}

/// A guard's token must exceed those of all guards that were returned before its request began.
pub(super) fn has_an_old_token(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let acquisition = &facts.log.acquisitions[index];
    let Acquired { at, token } = acquisition.acquired?;

    // After a data loss, tokens depend on the server's clock. A step is corrected only if a client
    // remembers the earlier time.
    let is_corrected = |step: Time| {
        let [Outage { down, back, .. }] = facts.observed.outages[..] else { return false };
        let from = down.saturating_sub(COPY_TIME);
        (down..back).contains(&step)
            && facts
                .started_by(from)
                .any(|process| facts.is_in_contact(process, from, back + COPY_TIME))
    };
    if facts.clock_steps.iter().any(|step| !is_corrected(step.at))
        && facts.outages().any(|outage| outage.has_lost_data() && outage.down <= at)
    {
        return None;
    }

    facts
        .acquisitions()
        .filter(|other| other.key == acquisition.key)
        .filter_map(|other| other.acquired)
        .any(|other| other.at < acquisition.requested_at && other.token >= token)
        .then_some(at)
}

/// A release must report that a rival may have had the key, unless another epoch has begun since.
pub(super) fn hides_a_loss(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { requested_at, rival, end, options, .. } = facts.log.acquisitions[index];
    let rival = rival.or(facts.observed.leases[index].passed_over)?;
    let at = end.filter(|end| end.loss.is_none() && !options.may_outlast_guard)?.released_at()?;

    let is_forgotten = facts.outages().any(|outage| {
        let old_primary_runs =
            matches!(outage.kind, OutageKind::Failover { demoted, .. } if demoted >= rival);
        outage.down <= at && (outage.back >= rival || old_primary_runs)
    });
    // A process that returns from an old primary with a new epoch also begins another epoch.
    let is_forgotten = is_forgotten || facts.has_two_newest_primaries(requested_at, at);

    (!is_forgotten && facts.deployment.setup != Setup::Quorum && facts.clock_steps.is_empty())
        .then_some(at)
}

/// A lease that had to survive must not be reported as lost.
pub(super) fn is_lost_without_cause(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let End { at, loss, release, valid_until, .. } = facts.log.acquisitions[index].end?;

    // A release that arrives before the reclaim can't tell that nobody else has had the key.
    let may_come_first = |until| {
        let is_unnoticed = |outage: &Outage| {
            outage.kind == OutageKind::Flush
                || facts.observed.write_rejections.overlaps(outage.back, until)
        };
        facts.losses(index, until).any(is_unnoticed)
    };

    let at = match (loss, release) {
        // After a pause, a process may read the rejection before it notices the expiry.
        (Some(Loss::Refused), _) if facts.observed.leases[index].was_about_to_expire => {
            return None;
        }
        (Some(Loss::Revoked | Loss::Refused), _) => at,
        (None, Some(ReleaseResponse { was_held: false, at }))
            if at < valid_until && !may_come_first(at) =>
        {
            at
        }
        _ => return None,
    };

    let is_alive = facts.lifetime(facts.log.acquisitions[index].process).ended > at;
    (is_alive && facts.must_survive(index, at) && !facts.may_be_displaced(index, at)).then_some(at)
}

/// A witness must reclaim a listed lease however late it reconnects, as long as the key is free.
pub(super) fn is_not_reclaimed(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let applies = facts.deployment.setup == Setup::One
        && facts.deployment.theme != Theme::Fleet
        && !facts.deployment.full_quarantine
        && facts.clock_steps.is_empty();
    if !applies {
        return None;
    }

    let key = facts.log.acquisitions[index].key;
    facts.observed.leases[index].missing.iter().copied().find(|&at| {
        let [loss] = facts.losses(index, at).collect::<Vec<_>>()[..] else { return false };
        let published_by = loss.down.saturating_sub(COPY_TIME) + Duration::from_secs(1);

        let is_taken = facts
            .leases()
            .filter(|(other, _)| other.key == key)
            .flat_map(|(_, lease)| &lease.grants)
            .any(|grant| (loss.down..=at).contains(&grant.at));

        // In an open epoch, the reclaim is assigned to the first process that arrives.
        let last_quarantine = facts.quarantines().rfind(|quarantine| quarantine.ends <= at);
        let opened = last_quarantine.map_or(at, |quarantine| quarantine.ends);
        let has_assignee_stayed = facts
            .heartbeats()
            .filter(|beat| (opened..at).contains(&beat.at))
            .all(|beat| facts.stays_in_contact(beat, at));

        has_assignee_stayed
            && !is_taken
            && !facts.may_be_revoked(index, at)
            && facts.are_servers_stable(loss.back + Duration::from_nanos(1), at)
            && is_listed(facts, index, published_by)
            && facts.is_published(index, loss, published_by)
            && has_witness_returned(facts, loss, at)
    })
}

/// Whether a process that had copied the manifests before this loss has had time to reclaim by
/// `at`.
fn has_witness_returned(facts: &Facts<'_>, loss: &Outage, at: Time) -> bool {
    let read_from = loss.down.saturating_sub(COPY_TIME);
    let before_the_loss = loss.down.saturating_sub(Duration::from_nanos(1));

    // An idle process sends no heartbeat until it notices a flush.
    let is_back = |process: Process| {
        let first = facts
            .heartbeats_of(process.client)
            .find(|beat| beat.at >= loss.back && beat.at + Duration::from_secs(1) <= at);
        let from = first.map_or(at.saturating_sub(CATCH_UP_TIME), |beat| beat.at);
        from >= loss.back && facts.is_in_contact(process, from, at)
    };

    facts
        .started_by(read_from)
        .any(|process| facts.is_in_contact(process, read_from, before_the_loss) && is_back(process))
}

/// A holder whose key may have been granted to a rival must be notified once it is back in contact.
pub(super) fn is_not_notified(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { rival, end, process, .. } = facts.log.acquisitions[index];
    let rival = rival.or(facts.observed.leases[index].passed_over)?;
    let at = end.filter(|end| end.loss.is_none() && end.valid_until > end.at)?.at;
    let from = at.saturating_sub(CATCH_UP_TIME);

    let applies = rival <= from
        && facts.log.has_locker(process)
        && facts.is_in_contact(process, from, at)
        && !facts.blocked[process.client as usize].overlaps(from, at)
        && facts.are_servers_settled(rival, at);
    (applies && facts.deployment.setup != Setup::Quorum && facts.clock_steps.is_empty())
        .then_some(at)
}

/// A semaphore must not grant permits beyond its limit.
pub(super) fn is_over_the_limit(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let at = facts.observed.leases[index].over_the_limit?;
    (facts.clock_steps.is_empty() && !facts.has_key_moved(index, at)).then_some(at)
}

/// Whether this failover behind one address may have promoted a server that was demoted so recently
/// that its clients have not noticed.
fn serves_again_at_once(facts: &Facts<'_>, outage: &Outage) -> bool {
    let last_second = outage.back.saturating_sub(Duration::from_secs(1))..outage.back;
    let is_recent = |earlier: &Outage| match earlier.kind {
        OutageKind::Failover { demoted, .. } => last_second.contains(&demoted),
        OutageKind::Restart | OutageKind::Flush => false,
    };

    facts.deployment.setup == Setup::Address
        && outage.is_failover()
        && facts.outages().any(is_recent)
}

/// A server that may have lost leases must grant nothing until a new epoch has opened.
pub(super) fn is_granted_while_closed(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let grant =
        facts.observed.leases[index].grants.first().filter(|grant| grant.replaced_for.is_none())?;
    let outage =
        facts.outages().rfind(|outage| outage.shard == grant.shard && outage.back < grant.at)?;

    let since_outage = outage.back..=grant.at;
    let has_opened = facts.quarantines().any(|quarantine| {
        quarantine.shard == grant.shard
            && quarantine.has_opened
            && since_outage.contains(&quarantine.ends)
    });

    // A migrating slot brings its token floor, and the registry if that left before the flush.
    let key = facts.log.acquisitions[index].key;
    let has_key_moved = facts.observed.key_migrations[key].overlaps(outage.back, grant.at);
    let has_registry_returned =
        facts.observed.registry_returns.iter().any(|at| since_outage.contains(at));
    let is_flush_hidden =
        outage.kind == OutageKind::Flush && (has_key_moved || has_registry_returned);

    (!has_opened && !is_flush_hidden && !serves_again_at_once(facts, outage)).then_some(grant.at)
}

/// Renewals must pause after a failover. An old primary that keeps running would not see them, and
/// would grant the key at its original expiry.
pub(super) fn is_renewed_too_soon(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let pause = |outage: &Outage| match (facts.deployment.setup, outage.kind) {
        (_, OutageKind::Restart | OutageKind::Flush) => Duration::ZERO,
        (Setup::Address, _) if facts.deployment.full_quarantine => QUARANTINE_MARGIN,
        // The old primary stays confirmed for a while, unless it is demoted sooner.
        (Setup::Sentinels, OutageKind::Failover { demoted, .. }) => demoted
            .saturating_sub(outage.back)
            .clamp(Duration::from_secs(1), Duration::from_secs(3)),
        _ => Duration::from_secs(1),
    };

    let is_too_soon = |Renewal { shard, at }: &&Renewal| {
        let last = facts.outages().rfind(|outage| outage.shard == *shard && outage.back < *at);
        last.is_some_and(|outage| {
            *at < outage.back + pause(outage) && !serves_again_at_once(facts, outage)
        })
    };
    let renewal = facts.observed.leases[index].renewals.iter().find(is_too_soon)?;
    facts.clock_steps.is_empty().then_some(renewal.at)
}
