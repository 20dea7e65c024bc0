//! Checks that a quarantine lasts long enough. Here, an `index` identifies a quarantine.

use std::time::Duration;

use crate::{
    client_log::Time,
    oracle::{
        facts::{COPY_TIME, Facts, QUARANTINE_MARGIN},
        observations::{Heartbeat, Outage, OutageKind, Quarantine},
    },
    setup::Setup,
    workload_config::QUARANTINE_MAX_TTL,
};

const SECOND: Duration = Duration::from_secs(1);

/// The outage that a quarantine follows.
pub(in crate::oracle) fn cause<'a>(
    facts: &'a Facts<'_>,
    quarantine: &Quarantine,
) -> Option<&'a Outage> {
    facts
        .outages()
        .rfind(|outage| outage.shard == quarantine.shard && outage.back <= quarantine.begins)
}

/// The previous quarantine of the same shard.
pub(in crate::oracle) fn previous<'a>(
    facts: &'a Facts<'_>,
    index: usize,
) -> Option<&'a Quarantine> {
    facts.observed.quarantines[..index]
        .iter()
        .rfind(|earlier| earlier.shard == facts.observed.quarantines[index].shard)
}

/// Whether durations can be measured: no server clock was stepped, and no registry has moved.
pub(in crate::oracle) fn is_measurable(facts: &Facts<'_>, until: Time) -> bool {
    facts.clock_steps.is_empty() && !facts.observed.migrations.overlaps(Time::ZERO, until)
}

/// A quarantine must give processes that the server does not know enough time to reconnect.
pub(super) fn is_too_short(facts: &Facts<'_>, index: usize) -> bool {
    let quarantine = &facts.observed.quarantines[index];

    // A holder leaves an old primary within the shortest quarantine after its demotion. It has also
    // left once an earlier quarantine of the new primary has ended.
    let opened = facts.observed.quarantines[..index]
        .iter()
        .rfind(|earlier| earlier.has_opened)
        .map(|earlier| earlier.ends);
    let may_have_a_holder = |outage: &Outage| match outage.kind {
        OutageKind::Failover { demoted, .. } => {
            (opened.unwrap_or_default()..=quarantine.begins).contains(&outage.back)
                && quarantine.ends.saturating_sub(demoted) < SECOND * 2
        }
        OutageKind::Restart | OutageKind::Flush => false,
    };

    // In these two cases, a process may need a whole heartbeat interval to notice the new epoch.
    let follows_sentinel_failover =
        facts.deployment.setup == Setup::Sentinels && facts.outages().any(may_have_a_holder);
    let follows_known_flush = cause(facts, quarantine).is_some_and(|outage| {
        outage.kind == OutageKind::Flush && is_noticed(facts, index, outage.down)
    });

    let min_duration = if facts.deployment.full_quarantine {
        QUARANTINE_MAX_TTL + QUARANTINE_MARGIN
    } else if follows_sentinel_failover || follows_known_flush {
        SECOND * 4
    } else {
        SECOND * 2
    };

    quarantine.has_opened
        && quarantine.ends + Duration::from_millis(1) < quarantine.begins + min_duration
        && is_measurable(facts, quarantine.ends)
}

/// Whether a process that saw the epoch open before a flush sent a heartbeat in this quarantine.
fn is_noticed(facts: &Facts<'_>, index: usize, flushed: Time) -> bool {
    let quarantine = &facts.observed.quarantines[index];
    let from = flushed.saturating_sub(COPY_TIME);
    let saw_open_epoch = |heartbeat: &Heartbeat| {
        facts.started_by(from).any(|process| {
            process.client == heartbeat.client && facts.is_in_contact(process, from, heartbeat.at)
        })
    };

    // After a restart or a failover, nobody has seen the flushed server before its first epoch.
    let is_same_server = |earlier: &Quarantine| {
        facts.outages().filter(|outage| outage.shard == quarantine.shard).all(|outage| {
            outage.kind == OutageKind::Flush || !(earlier.ends..flushed).contains(&outage.back)
        })
    };
    let was_open = previous(facts, index).is_some_and(|earlier| {
        earlier.has_opened && earlier.ends <= from && is_same_server(earlier)
    });

    let mut heartbeats = facts.heartbeats().filter(|beat| beat.shard == quarantine.shard);
    was_open
        && facts.are_servers_settled(from, flushed.saturating_sub(Duration::from_nanos(1)))
        && heartbeats.any(|beat| {
            (quarantine.begins..=quarantine.ends).contains(&beat.at) && saw_open_epoch(beat)
        })
}
