//! Checks the cause, duration and traffic of quarantines. Here, an `index` identifies a quarantine.

use std::time::Duration;

use crate::{
    client_log::Time,
    oracle::{
        facts::{COPY_TIME, Facts},
        observations::{Heartbeat, OutageKind, Quarantine},
        safety::quarantines::{cause, is_measurable, previous},
    },
    setup::Setup,
};

const SECOND: Duration = Duration::from_secs(1);
/// The longest pause if all processes reconnect, by "How long the quarantine lasts" in
/// `docs/redis-failovers.md`.
const USUAL_PAUSE: Duration = Duration::from_secs(4);
/// The longest pause if a process is absent, by the same table.
const LONGEST_PAUSE: Duration = Duration::from_secs(72);
/// The tolerance on both, for the calls that end a quarantine. It is half the margin, so that
/// waiting out the margin without a need still counts.
const TOLERANCE: Duration = Duration::from_secs(6);
/// How long a process needs to get the assignment for absent processes, and to reclaim for them.
const RECLAIM_TIME: Duration = Duration::from_secs(4);
/// No process needs this many heartbeats within a quarter of a second.
const HEARTBEAT_BURST: usize = 30;

/// A quarantine requires an outage, except behind one address, where a process can doubt that an
/// open epoch is the latest.
pub(super) fn is_without_cause(facts: &Facts<'_>, index: usize) -> bool {
    let quarantine = &facts.observed.quarantines[index];
    let is_repeated = previous(facts, index).is_some_and(|previous| {
        previous.has_opened
            && cause(facts, quarantine).is_none_or(|outage| outage.back < previous.ends)
    });
    is_repeated
        && facts.deployment.setup != Setup::Address
        && is_measurable(facts, quarantine.begins)
}

/// A process must not flood a recovering server with heartbeats.
pub(super) fn has_heartbeat_burst(facts: &Facts<'_>, index: usize) -> bool {
    let quarantine = &facts.observed.quarantines[index];
    let is_during = |beat: &&Heartbeat| {
        beat.shard == quarantine.shard && (quarantine.begins..quarantine.ends).contains(&beat.at)
    };
    let mut times: Vec<_> =
        facts.heartbeats().filter(is_during).map(|beat| (beat.client, beat.at)).collect();
    times.sort_unstable();

    times.windows(HEARTBEAT_BURST).any(|burst| {
        let [(first_client, from), .., (last_client, to)] = burst else { return false };
        first_client == last_client && *to < *from + SECOND / 4
    })
}

/// If every process is in contact from before an outage, its quarantine lasts [`USUAL_PAUSE`].
pub(super) fn is_too_long(facts: &Facts<'_>, index: usize) -> bool {
    let quarantine = &facts.observed.quarantines[index];
    let Some((outage, previous)) = cause(facts, quarantine).zip(previous(facts, index)) else {
        return false;
    };
    let from = outage.down.saturating_sub(COPY_TIME);
    let due = quarantine.begins + USUAL_PAUSE + TOLERANCE;

    let is_only_outage = previous.has_opened && previous.ends <= from;
    let all_in_contact = facts.started_by(due).all(|process| {
        facts.lifetime(process).started <= from && facts.is_in_contact(process, from, due)
    });
    let applies = is_only_outage
        && all_in_contact
        && !facts.deployment.full_quarantine
        && !facts.observed.write_rejections.overlaps(quarantine.begins, due)
        && is_measurable(facts, due);
    applies && quarantine.ends > due
}

/// One incident closes a server for at most [`LONGEST_PAUSE`], whatever the TTLs and the size of
/// the fleet. Only a reclaim that is under way or refused may take longer.
pub(super) fn exceeds_the_limit(facts: &Facts<'_>, index: usize) -> bool {
    let quarantine = &facts.observed.quarantines[index];
    let beats = || {
        let during = quarantine.begins..quarantine.ends;
        facts
            .heartbeats()
            .filter(move |beat| beat.shard == quarantine.shard && during.contains(&beat.at))
    };

    // A process that returns only for a moment is another incident.
    let departures: Vec<_> =
        beats().filter(|beat| !facts.stays_in_contact(beat, beat.at + SECOND)).collect();
    let began = last_renewal(facts, quarantine);
    let last_incident =
        |at| departures.iter().map(|beat| beat.at).filter(|left| *left < at).fold(began, Time::max);

    // A process that has been back for a while has finished every reclaim that was not refused.
    let has_kept_closed = |beat: &Heartbeat| {
        let back_since = beat.at.saturating_sub(RECLAIM_TIME);
        beat.at > last_incident(beat.at) + LONGEST_PAUSE + TOLERANCE
            && beats().any(|earlier| {
                earlier.client == beat.client
                    && earlier.at <= back_since
                    && facts.stays_in_contact(earlier, beat.at)
            })
            && !facts.observed.write_rejections.overlaps(back_since, beat.at)
            && is_measurable(facts, beat.at)
    };
    !facts.deployment.full_quarantine && beats().any(has_kept_closed)
}

/// Until when an absent process may have renewed its entry. Behind one address, it can do so on an
/// old primary, and another process can bring that entry from there.
fn last_renewal(facts: &Facts<'_>, quarantine: &Quarantine) -> Time {
    let demotions = facts.outages().filter_map(|outage| match outage.kind {
        OutageKind::Failover { demoted, .. } => Some(demoted),
        OutageKind::Restart | OutageKind::Flush => None,
    });
    demotions
        .filter(|demoted| facts.deployment.setup == Setup::Address && *demoted < quarantine.ends)
        .fold(quarantine.begins, Time::max)
}
