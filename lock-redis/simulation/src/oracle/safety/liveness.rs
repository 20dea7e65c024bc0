//! Liveness rules: without a fault, no lease is lost and no key stays locked.

use std::time::Duration;

use leasehold::Loss;

use crate::{
    client_log::{Acquisition, EndReason, Time},
    oracle::{
        facts::{COPY_TIME, Facts, QUARANTINE_MARGIN, RECOVERY_TIME},
        observations::OutageKind,
    },
    setup::Setup,
};

/// How long a process in contact may take to release a lease that it has given up.
const RELEASE_DEADLINE: Duration = Duration::from_secs(6);
/// How long after an outage it may take to restore a downgrade or a return of permits.
const DOWNGRADE_DEADLINE: Duration = Duration::from_secs(2);
/// How long after a process has ended its last calls may still arrive.
const MAX_TRANSIT: Duration = Duration::from_secs(2);
/// How long a waiter may wait for a key that is free.
const HANDOFF_DEADLINE: Duration = Duration::from_secs(5);

/// Only a fault may end a renewed lease. With a TTL of 30 s, it must also survive any restart.
pub(super) fn ends_without_cause(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, process, acquired, end, .. } = facts.log.acquisitions[index];
    let at = end.filter(|end| options.renews && end.has_lapsed())?.at;
    let from = acquired?.at.saturating_sub(options.ttl.max(RECOVERY_TIME));

    let is_fault_free = !facts.faults.overlaps(from, at) && facts.are_servers_stable(from, at);
    let has_only_restarted = facts.deployment.setup == Setup::One
        && options.ttl >= Duration::from_secs(30)
        && facts.is_in_contact(process, from, at)
        && facts.must_survive(index, at);
    (is_fault_free || has_only_restarted).then_some(at)
}

/// Behind one address, a holder must not give up a lease because of a replica that has been gone
/// for the margin. Such a replica can't be promoted.
pub(super) fn is_given_up_without_replicas(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { process, requested_at, end, .. } = facts.log.acquisitions[index];
    let at = end.filter(|end| end.loss == Some(Loss::Unconfirmed))?.at;
    let gone = requested_at.checked_sub(QUARANTINE_MARGIN + COPY_TIME)?;

    let has_replicas =
        facts.heartbeats().any(|beat| beat.has_replicas && (gone..at).contains(&beat.at));
    let is_known = facts.is_in_contact(process, gone, requested_at)
        && facts.are_servers_settled(gone, requested_at);
    (facts.deployment.setup == Setup::Address && !has_replicas && is_known).then_some(at)
}

/// A waiter in another process gets only a short offer, in case that process has crashed.
pub(super) fn skips_the_offer(facts: &Facts<'_>, index: usize) -> Option<Time> {
    facts.observed.leases[index].skipped_offer
}

/// A process in contact must free what it has given up, rather than let it expire.
pub(super) fn is_left_over(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, process, acquired, narrowed, end, .. } =
        facts.log.acquisitions[index];
    let given_up = narrowed.or(end.map(|end| end.at)).filter(|_| !options.may_outlast_guard)?;
    let lasts_until = match (acquired, end) {
        (Some(_), Some(end)) => end.valid_until,
        _ => facts.grant(index)?.at + options.ttl / 2,
    };

    facts.observed.leases[index].left_over.iter().copied().find(|&at| {
        let from = at.saturating_sub(RELEASE_DEADLINE);

        // A downgrade is restored with its lease, but a release only with the next heartbeat.
        let is_held = end.is_none_or(|end| end.at > at);
        let stable_from = if is_held { at.saturating_sub(DOWNGRADE_DEADLINE) } else { from };
        let is_overdue = if is_held {
            given_up <= stable_from && end.is_none_or(|end| end.loss.is_none())
        } else {
            end.is_some_and(|end| end.at <= from)
        };
        if !is_overdue || at >= lasts_until {
            return false;
        }

        let is_client_ready = facts.is_in_contact(process, from, at)
            && !facts.blocked[process.client as usize].overlaps(from, at);
        let is_server_ready = facts.are_servers_settled(stable_from, at)
            && !facts.observed.write_rejections.overlaps(from, at)
            && !facts.observed.migrations.overlaps(given_up, at);
        is_client_ready && is_server_ready && !may_stay_unreleased(facts, index, at)
    })
}

/// Whether a data loss may have undone a release that its process can't replay.
fn may_stay_unreleased(facts: &Facts<'_>, index: usize, at: Time) -> bool {
    let Acquisition { key, acquired, .. } = facts.log.acquisitions[index];

    // A process does not replay the release of a grant that it never read or had to distrust.
    let was_never_held = acquired.is_none();
    // The script recognizes older leases by their tokens, which a backward step puts in the future.
    let has_stepped_back = facts.clock_steps.iter().any(|step| !step.is_forward && step.at <= at);

    facts.losses(index, at).any(|loss| {
        // A release is replayed on the server that acknowledged it, even if the slot has moved.
        let has_moved = facts.observed.key_migrations[key].overlaps(loss.down, at);
        was_never_held || has_stepped_back || has_moved
    })
}

/// A lease that was revoked while its holder was dead or frozen must not be reclaimed, provided
/// that the revoking process reaches the server first.
pub(super) fn is_back_after_revocation(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let lease = &facts.observed.leases[index];
    let acquisition = &facts.log.acquisitions[index];
    let revoked = lease.revoked?;
    let at = lease.back_after_revocation?;

    // A server that reverts to data from before the revocation has the lease without a reclaim.
    let is_in_old_data = facts
        .losses(index, at)
        .any(|loss| loss.kept_until > Time::ZERO && loss.kept_until <= revoked);

    let is_dead = facts.lifetime(acquisition.process).ended < revoked;
    let is_late = facts.losses(index, at).last().is_some_and(|loss| {
        let mut pauses = facts.frozen[acquisition.process.client as usize].iter();
        let recovered = loss.serves.saturating_add(DOWNGRADE_DEADLINE);
        loss.kind == OutageKind::Restart
            && pauses.any(|pause| pause.start < revoked && pause.end > recovered)
    });

    ((is_dead || is_late) && facts.remembers_revocation(index, at) && !is_in_old_data).then_some(at)
}

/// The lease of a crashed process may last only for its TTL or minimum hold, plus the margin.
pub(super) fn outlives_its_process(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, process, acquired, .. } = facts.log.acquisitions[index];
    let died = facts.lifetime(process).ended;
    let max_remaining = options.ttl.max(options.min_hold) + QUARANTINE_MARGIN;
    let delay = reclaim_delay(facts, index, died);
    let due = died.checked_add(max_remaining * 102 / 100 + MAX_TRANSIT + delay)?;

    // A delayed call can renew a lease after its process has ended.
    let is_prompt =
        !facts.observed.disruptions[process.client as usize].overlaps(died, died + MAX_TRANSIT);
    let applies = options.renews && acquired.is_some() && is_prompt && facts.clock_steps.is_empty();
    (applies && facts.observed.leases[index].lasts_until > due).then_some(due)
}

/// How long a fault delayed a reclaim after its sender's last heartbeat. The lease lasts that much
/// longer, because the sender computes the remaining time from that heartbeat.
fn reclaim_delay(facts: &Facts<'_>, index: usize, died: Time) -> Duration {
    let holder = facts.log.acquisitions[index].process.client;
    let updates = facts.observed.leases[index].expiry_updates.iter();
    let delays = updates.filter(|update| update.at > died).filter_map(|update| {
        let earlier = facts.heartbeats_of(update.client).filter(|beat| beat.at <= update.at);
        let beat = earlier.filter(|beat| beat.server == update.server).last()?;

        // The holder's last renewal can arrive after its death, and is no reclaim.
        let is_own = update.client == holder && beat.at <= died;
        (!is_own && !facts.stays_in_contact(beat, update.at)).then(|| update.at - beat.at)
    });
    delays.max().unwrap_or_default()
}

/// Once the servers have recovered, a request for a free key must succeed.
pub(super) fn is_refused_without_cause(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { key, options, requested_at, end, .. } = facts.log.acquisitions[index];
    let applies = options.expects_free_key && !facts.deployment.full_quarantine;
    let at = end.filter(|end| applies && end.reason == EndReason::Refused)?.at;

    let free_from = requested_at.max(at.saturating_sub(HANDOFF_DEADLINE));
    let is_free = !facts.observed.locked[key].overlaps(free_from, at);

    // A new epoch may have to wait for the leases of a crashed process, or for its clock.
    let has_crash = facts.log.processes.iter().any(|lifetime| lifetime.ended < at);
    let has_outage = facts.outages().any(|outage| outage.down < at);
    let may_be_closed = (has_crash && has_outage) || !facts.clock_steps.is_empty();

    let from = at.saturating_sub(RECOVERY_TIME + options.wait.min(HANDOFF_DEADLINE));
    let has_recovered = from > Time::ZERO
        && !facts.faults.overlaps(from, at)
        && facts.are_servers_serving(from, at);

    (is_free && has_recovered && !may_be_closed).then_some(at)
}
