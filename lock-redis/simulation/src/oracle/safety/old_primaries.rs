//! Checks that leases from a replaced primary do no harm.

use std::time::Duration;

use crate::{
    client_log::{Acquisition, Time},
    oracle::{
        facts::{CONFIRMATION_WINDOW, Facts},
        observations::{Heartbeat, Mention},
    },
    setup::Setup,
};

/// The minimum time for which a process avoids an old primary.
const AVOIDANCE_TIME: Duration = Duration::from_secs(10);
/// The first second of an epoch, plus a process's uncertainty about when the epoch began.
const EPOCH_START_WINDOW: Duration = Duration::from_secs(2);

/// With Sentinel or Cluster, no caller may receive a grant from an unconfirmed primary.
pub(super) fn trusts_replaced_primary(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let at = facts.log.acquisitions[index]
        .acquired
        .filter(|_| facts.deployment.setup.has_majority())?
        .at;
    let grant = facts.grant(index)?;

    // A replica of that primary may be promoted in turn, which makes the lease legitimate.
    let mut updates = facts.observed.leases[index].expiry_updates.iter();
    let is_inherited = updates.any(|update| update.server != grant.server && update.at <= at);
    (grant.replaced_for? > CONFIRMATION_WINDOW && !is_inherited).then_some(at)
}

/// An unconfirmed grant must not be published or reclaimed. Its higher token would end a lease that
/// the new primary has extended.
pub(super) fn publishes_unconfirmed_grant(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let mut mentions = facts.observed.leases[index].mentions.iter();
    // A release is harmless on the server that granted the lease.
    let is_harmless = |mention: &Mention| {
        mention.is_release && facts.grant(index).is_some_and(|grant| grant.server == mention.server)
    };
    let at = mentions
        .find(|mention| mention.replaced_for > CONFIRMATION_WINDOW && !is_harmless(mention))?
        .at;

    // After a second failover, the lease may have come with a replica of the old primary.
    let failovers = facts.losses(index, at).filter(|loss| loss.is_failover());
    (facts.deployment.setup.has_majority() && failovers.count() == 1).then_some(at)
}

/// A process that missed a quarantine must not replay its releases from the old primary. They could
/// end an earlier lease that the new primary has extended.
pub(super) fn replays_release_too_late(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { requested_at, end, .. } = facts.log.acquisitions[index];
    let released = end?.release?.at;

    let is_too_late = |mention: &&Mention| {
        let Some(quarantine) =
            facts.quarantines().rfind(|quarantine| quarantine.begins <= mention.at)
        else {
            return false;
        };
        let first_heartbeat = facts
            .heartbeats_of(mention.client)
            .find(|beat| beat.at >= quarantine.begins)
            .filter(|beat| beat.server == mention.server);
        let is_late =
            first_heartbeat.is_some_and(|beat| beat.at > quarantine.ends && beat.at > released);

        mention.is_release
            && quarantine.has_opened
            && is_late
            && requested_at > quarantine.begins + EPOCH_START_WINDOW
    };

    let at = facts.observed.leases[index].mentions.iter().find(is_too_late)?.at;
    (facts.deployment.setup == Setup::Address && facts.clock_steps.is_empty()).then_some(at)
}

/// A process that has reached the new primary must not take a lock from the old one.
pub(super) fn returns_to_old_primary(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { process, requested_at, acquired, .. } = &facts.log.acquisitions[index];
    let grant = facts.grant(index)?;
    let replaced = grant.at - grant.replaced_for?;

    let reached_successor = |beat: &Heartbeat| {
        let responded_at = beat.at + Duration::from_millis(100);
        beat.client == process.client
            && beat.at >= replaced.max(facts.lifetime(*process).started)
            && (responded_at..beat.at + AVOIDANCE_TIME).contains(&grant.at)
            && responded_at <= *requested_at
            && beat.server != grant.server
            && facts.is_in_contact(*process, beat.at, responded_at)
    };

    // An epoch begins with its first heartbeat, so an unused old primary can have the later epoch.
    let previous_outage = facts.outages().rfind(|outage| outage.back < replaced);
    let was_unused = previous_outage.is_some_and(|outage| {
        facts.heartbeats().all(|beat| !(outage.back..=replaced).contains(&beat.at))
    });
    let looks_newest = was_unused || facts.has_two_newest_primaries(replaced, grant.at);

    let applies =
        facts.deployment.setup == Setup::Address && !looks_newest && facts.clock_steps.is_empty();
    let at = acquired.as_ref()?.at;
    (applies && facts.heartbeats().any(reached_successor)).then_some(at)
}
