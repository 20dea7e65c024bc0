//! Checks that a new epoch waits for an absent holder that it knows of.
//!
//! A short wait causes two holders only if the absent one has just acquired another lease, which is
//! rare. These rules therefore measure the wait itself.

use std::time::Duration;

use super::quarantines::{cause, is_measurable};
use crate::{
    client_log::{Acquisition, Time},
    oracle::{
        facts::{Facts, QUARANTINE_MARGIN},
        observations::{OutageKind, Quarantine},
    },
    setup::Setup,
};

const SECOND: Duration = Duration::from_secs(1);

/// After a Sentinel failover, the new epoch must wait this long unless the old primary is demoted.
const SENTINEL_WAIT: Duration = Duration::from_secs(4);

/// How long a holder that is out of contact may rely on an unpublished lease.
pub(in crate::oracle) const CONTACT_LOSS_LIMIT: Duration = Duration::from_secs(4);

/// A process timestamps its reports by its own clock, and one round trip late.
const TOLERANCE: Duration = Duration::from_millis(250);

/// An epoch must stay closed until the absent holder has given up its unpublished leases.
pub(super) fn opens_too_soon(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let mut opened = facts.quarantines().filter(|quarantine| quarantine.has_opened);
    let is_short = |quarantine: &&Quarantine| {
        served_until(facts, index, quarantine, quarantine.ends)
            .is_some_and(|served| quarantine.ends < served + CONTACT_LOSS_LIMIT)
    };
    opened.find(is_short).map(|quarantine| quarantine.ends)
}

/// No lease may be renewed while an old primary can serve the absent holder. That server would not
/// see the renewal, and could grant the key at its original expiry.
pub(super) fn renews_too_soon(facts: &Facts<'_>, index: usize) -> Option<Time> {
    facts.quarantines().find_map(|quarantine| {
        let served = served_until(facts, index, quarantine, quarantine.begins)?;
        let too_soon = quarantine.begins..served.min(quarantine.ends);

        let first = facts
            .observed
            .leases
            .iter()
            .flat_map(|lease| &lease.renewals)
            .filter(|renewal| renewal.shard == quarantine.shard && too_soon.contains(&renewal.at))
            .map(|renewal| renewal.at)
            .min()?;

        // The holder must still have been absent at that renewal.
        served_until(facts, index, quarantine, first).map(|_| first)
    })
}

/// Until when an old primary may serve the holder of this acquisition.
///
/// Returns `None` unless the server has kept the holder's manifest, and has received no heartbeat
/// from it between the outage and `at`.
fn served_until(
    facts: &Facts<'_>,
    index: usize,
    quarantine: &Quarantine,
    at: Time,
) -> Option<Time> {
    let Acquisition { process, options, requested_at, end, .. } = facts.log.acquisitions[index];
    let outage = cause(facts, quarantine)?;
    let kept_until = outage.kept_until.min(outage.down);

    let is_first_outage = facts.outages().filter(|other| other.down <= at).count() == 1;
    let is_known = facts.log.acquisitions[index].acquired.is_some()
        && facts.grant(index)?.shard == quarantine.shard
        && end?.at > kept_until
        && requested_at + options.ttl > at
        && facts.is_published(index, outage, kept_until)
        && !facts.may_be_revoked(index, at);
    if !(is_first_outage && is_known && is_measurable(facts, at)) {
        return None;
    }

    let heartbeats = || {
        facts
            .heartbeats()
            .filter(|beat| beat.client == process.client && beat.shard == quarantine.shard)
    };
    let last = heartbeats().rfind(|beat| beat.at <= kept_until)?;
    if heartbeats().any(|beat| (outage.back..=at).contains(&beat.at)) {
        return None;
    }

    let by_old_primary = match (facts.deployment.setup, outage.kind) {
        _ if facts.deployment.full_quarantine => Time::ZERO,
        (Setup::Address, OutageKind::Failover { .. }) if last.has_replicas => {
            last.at + QUARANTINE_MARGIN
        }
        (Setup::Sentinels, OutageKind::Failover { demoted, .. }) => {
            demoted.min(quarantine.begins + SENTINEL_WAIT)
        }
        _ => Time::ZERO,
    };
    Some(by_old_primary.max(quarantine.begins + SECOND) - TOLERANCE)
}
