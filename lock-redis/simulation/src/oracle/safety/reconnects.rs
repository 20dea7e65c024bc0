//! Checks that processes discover a new epoch within the shortest quarantine.
//!
//! A late process loses a lease only if no witness remembers it, and another process starts the
//! quarantine immediately. These rules detect the delay without that coincidence.

use std::time::Duration;

use crate::{
    client_log::{Acquisition, Lifetime, Process, Time},
    oracle::{
        facts::{COPY_TIME, Facts},
        observations::{Outage, OutageKind},
    },
    setup::Setup,
};

const SHORTEST_QUARANTINE: Duration = Duration::from_secs(2);

/// A holder that the first promise covers must send a heartbeat before the quarantine can end.
pub(super) fn holder_is_late(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { process, options, requested_at, acquired, end, .. } =
        facts.log.acquisitions[index];
    let acquired_at = acquired?.at;
    let is_released = end?.released_at().is_some();
    let hold_ends =
        if is_released { requested_at + options.min_hold * 98 / 100 } else { Time::ZERO };
    let holds_until = facts.observed.leases[index].last_valid.max(hold_ends);
    let shard = facts.grant(index)?.shard;

    let later = facts.outages().filter(|outage| outage.shard == shard && acquired_at < outage.down);
    later.filter_map(|outage| missed_deadline(facts, process, outage)).find(|&due| {
        due <= holds_until
            && facts.has_first_promise(index, due)
            && !facts.has_key_moved(index, due)
    })
}

/// A process whose connection was closed by a restart must reconnect in time. Even an idle one may
/// be the only witness of an absent holder.
pub(super) fn late_witness(facts: &Facts<'_>) -> Option<String> {
    let is_noticed = |outage: &&Outage| {
        facts.deployment.setup == Setup::One
            && outage.kind == OutageKind::Restart
            && !facts.observed.power_failures.contains(&outage.down)
    };

    facts.outages().filter(is_noticed).find_map(|outage| {
        let from = outage.down.checked_sub(COPY_TIME)?;
        facts.log.processes.iter().find_map(|&Lifetime { process, started, .. }| {
            let due = missed_deadline(facts, process, outage)?;
            let is_healthy = started <= from && facts.is_in_contact(process, from, due);
            is_healthy.then(|| {
                format!("a witness has come back late: client {} at {due:?}", process.client)
            })
        })
    })
}

/// The earliest end of the quarantine after this outage, if the process had sent no heartbeat by
/// then although the server was available.
fn missed_deadline(facts: &Facts<'_>, process: Process, outage: &Outage) -> Option<Time> {
    let heartbeats =
        || facts.heartbeats().filter(|beat| beat.shard == outage.shard && beat.at >= outage.back);

    let is_successor = outage.is_failover()
        || facts.observed.old_primaries.overlaps(outage.back, outage.back + SHORTEST_QUARANTINE);
    let due = match facts.deployment.setup {
        _ if facts.deployment.full_quarantine => return None,
        // Nobody can find a new primary before the majority reports it.
        Setup::Sentinels if is_successor => heartbeats().next()?.at + SHORTEST_QUARANTINE * 2,
        Setup::Cluster if is_successor => heartbeats().next()?.at + SHORTEST_QUARANTINE,
        _ => outage.serves.checked_add(SHORTEST_QUARANTINE)?,
    };

    let afterwards = outage.serves.checked_add(Duration::from_nanos(1))?;
    let was_available = facts.are_servers_stable(afterwards, due)
        && !facts.observed.write_rejections.overlaps(afterwards, due);
    let is_back = heartbeats().any(|beat| beat.client == process.client && beat.at <= due);
    (was_available && !is_back && due < facts.lifetime(process).ended).then_some(due)
}
