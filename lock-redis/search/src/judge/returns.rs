//! The rules by which a process finds a new epoch within the shortest quarantine.
//!
//! A late process loses a lease only if nobody remembers it, and if another begins the quarantine
//! at once. These rules need neither.

use std::time::Duration;

use super::{
    assumption::{Facts, TO_READ},
    events::{Kind, Outage},
};
use crate::{
    book::{Process, Tenure, Time},
    setup::Setup,
};

const SHORTEST_QUARANTINE: Duration = Duration::from_secs(2);

/// When the holder of the tenure with this number should have been back, for the first promise.
pub(super) fn holder_is_late(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { process, terms, requested_at, got, end, .. } = facts.pages.tenures[number];
    let (got, _) = got?;
    let is_released = end?.answer.is_some_and(|(was_held, _)| was_held);
    let hold_ends = if is_released { requested_at + terms.min_hold * 98 / 100 } else { Time::ZERO };
    let holds_until = facts.seen.stored[number].last_valid.max(hold_ends);
    let shard = facts.grant(number)?.shard;

    let later =
        facts.seen.outages.iter().filter(|outage| outage.shard == shard && got < outage.down);
    later.filter_map(|outage| missed_deadline(facts, process, outage)).find(|&due| {
        due <= holds_until
            && facts.has_first_promise(number, due)
            && !facts.has_key_moved(number, due)
    })
}

/// Describes a process that has seen its connection end in a restart, and has not come back in
/// time. Even an idle one may be the only witness of an absent holder.
pub(super) fn late_witness(facts: &Facts<'_>) -> Option<String> {
    let is_noticed = |outage: &&Outage| {
        facts.site.setup == Setup::One
            && outage.kind == Kind::Restart
            && !facts.seen.power_cuts.contains(&outage.down)
    };

    facts.seen.outages.iter().filter(is_noticed).find_map(|outage| {
        let from = outage.down.checked_sub(TO_READ)?;
        facts.pages.processes.iter().find_map(|&(process, started, _)| {
            let due = missed_deadline(facts, process, outage)?;
            let is_well = started <= from && facts.is_in_contact(process, from, due);
            is_well
                .then(|| format!("a witness has come back late: client {} at {due:?}", process.0))
        })
    })
}

/// When the quarantine after this outage could have ended, if the process has sent no heartbeat by
/// then although the server has stayed.
fn missed_deadline(facts: &Facts<'_>, process: Process, outage: &Outage) -> Option<Time> {
    let heartbeats = || {
        facts
            .seen
            .heartbeats
            .iter()
            .filter(|beat| beat.shard == outage.shard && beat.at >= outage.back)
    };
    let is_successor = matches!(outage.kind, Kind::Failover { .. })
        || facts.seen.old_primaries.touch(outage.back, outage.back + SHORTEST_QUARANTINE);
    let due = match facts.site.setup {
        _ if facts.site.full_quarantine => return None,
        // Nobody can find a successor before the majority names it.
        Setup::Sentinels if is_successor => heartbeats().next()?.at + SHORTEST_QUARANTINE * 2,
        Setup::Cluster if is_successor => heartbeats().next()?.at + SHORTEST_QUARANTINE,
        _ => outage.serves.checked_add(SHORTEST_QUARANTINE)?,
    };

    let afterwards = outage.serves.checked_add(Duration::from_nanos(1))?;
    let has_stayed =
        facts.are_servers_calm(afterwards, due) && !facts.seen.refusals.touch(afterwards, due);
    let is_back = heartbeats().any(|beat| beat.client == process.0 && beat.at <= due);
    (has_stayed && !is_back && due < facts.life(process).1).then_some(due)
}
