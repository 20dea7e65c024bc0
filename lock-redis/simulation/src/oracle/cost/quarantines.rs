//! Checks the cause, duration and traffic of quarantines. Here, an `index` identifies a quarantine.

use std::time::Duration;

use crate::{
    client_log::Time,
    oracle::{
        facts::{COPY_TIME, Facts, QUARANTINE_MARGIN},
        observations::{Heartbeat, Outage, OutageKind, Quarantine},
        safety::{
            manifests::SETTLE_TIME,
            quarantines::{cause, is_measurable, previous},
        },
    },
    setup::Setup,
    theme::Theme,
};

const SECOND: Duration = Duration::from_secs(1);
/// The time for the calls that end a quarantine, excluding a round trip for each absent process.
const OPENING_TIME: Duration = Duration::from_secs(2);
/// How long a process may take to copy the manifest pieces that a heartbeat has listed.
const PIECE_COPY_TIME: Duration = Duration::from_millis(200);
/// How long an epoch waits at most for leases that nobody can reclaim.
const UNLISTED_LIMIT: Duration = Duration::from_secs(72);
/// How much longer than its TTL an entry can be awaited, if it is newer than the last read of the
/// registry.
const ENTRY_OVERRUN: Duration = Duration::from_secs(4);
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

/// A quarantine must end within the documented time. It waits for an absent process only as long as
/// that process's entry lasts, and a process in contact limits that by reclaiming for it.
pub(super) fn is_too_long(facts: &Facts<'_>, index: usize) -> bool {
    let Facts { deployment, observed, .. } = facts;
    let quarantine = &observed.quarantines[index];
    let Some((outage, previous)) = cause(facts, quarantine).zip(previous(facts, index)) else {
        return false;
    };
    let read_from = outage.down.saturating_sub(COPY_TIME);

    // Which processes were in contact from before the outage until a deadline?
    let in_contact = |process, until| {
        facts.lifetime(process).started <= read_from
            && facts.is_in_contact(process, read_from, until)
    };
    let all_in_contact = |until| facts.started_by(until).all(|process| in_contact(process, until));
    let any_in_contact = |until| facts.started_by(until).any(|process| in_contact(process, until));

    // Returns the deadline for a limit, if the quarantine has missed it.
    let outlasts = |limit: Duration| {
        let until =
            quarantine.begins + limit + OPENING_TIME + deployment.latency * 2 * deployment.clients;
        (quarantine.ends > until
            && !observed.write_rejections.overlaps(quarantine.begins, until)
            && is_measurable(facts, until))
        .then_some(until)
    };
    // The limits in seconds if all processes are in contact, and if at least one is.
    let (with_all, with_one) = match (deployment.setup, outage.kind) {
        (Setup::Address, _) => (4, 16),
        (Setup::Sentinels, _) => (4, 8),
        (_, OutageKind::Flush) => (4, 5),
        _ => (2, 5),
    };

    let has_manifests = registry_survives(facts, outage, quarantine);

    // If a process leaves partway through its report, nobody gets the last pieces of its manifest.
    // Once those are stored, another process can take over from it.
    let can_reclaim = |until| has_manifests && any_in_contact(until);
    let has_left_early = has_process_left(facts, quarantine, quarantine.begins + SECOND * 4);

    let entry = longest_absent_entry(facts, outage, quarantine);
    let overrun = if entry.is_zero() { entry } else { ENTRY_OVERRUN };
    let if_reclaimed = |seconds| (SECOND * seconds).max(entry.min(UNLISTED_LIMIT) + overrun);

    let is_overdue = outlasts(SECOND * with_all).is_some_and(all_in_contact)
        || outlasts(if_reclaimed(with_one))
            .is_some_and(|until| can_reclaim(until) && !has_process_left(facts, quarantine, until))
        || outlasts(if_reclaimed(with_one + 6))
            .is_some_and(|until| can_reclaim(until) && !has_left_early);
    is_overdue && !deployment.full_quarantine && previous.has_opened && previous.ends <= read_from
}

/// No sequence of outages may keep an epoch closed for longer than the longest entry lasts, or with
/// an inherited lag, for longer than [`UNLISTED_LIMIT`].
pub(super) fn outlasts_every_entry(facts: &Facts<'_>, index: usize) -> bool {
    let quarantine = &facts.observed.quarantines[index];
    let beats = || facts.heartbeats().filter(|beat| beat.shard == quarantine.shard);
    let longest = beats().map(|beat| beat.registered_for).max().unwrap_or_default();

    // An entry that was renewed in another closed epoch carries that epoch's lag. That can be the
    // previous epoch, or that of a restarted old primary.
    let inherits_lag = previous(facts, index).is_some_and(|previous| !previous.has_opened)
        || facts.has_restarted_old_primary(quarantine.begins, quarantine.ends);
    let shortest = if inherits_lag { UNLISTED_LIMIT } else { QUARANTINE_MARGIN };
    let limit = longest.max(shortest) + ENTRY_OVERRUN + OPENING_TIME;

    let last_renewal = last_renewal(facts, quarantine);

    // A process that returns only for a moment is awaited anew.
    let has_kept_closed = |beat: &Heartbeat| {
        (last_renewal + limit..quarantine.ends).contains(&beat.at)
            && !has_process_left(facts, quarantine, beat.at)
            && !facts.observed.write_rejections.overlaps(quarantine.begins, beat.at)
            && is_measurable(facts, beat.at)
    };
    !facts.deployment.full_quarantine && beats().any(has_kept_closed)
}

/// One incident closes a server for at most [`UNLISTED_LIMIT`], whatever the TTLs and the size of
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
        beat.at > last_incident(beat.at) + UNLISTED_LIMIT + OPENING_TIME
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

/// The longest entry that a process which missed this quarantine has had since the surviving data
/// was written, or since the others last read the registry.
fn longest_absent_entry(facts: &Facts<'_>, outage: &Outage, quarantine: &Quarantine) -> Duration {
    let kept_until = if outage.kept_until.is_zero() { outage.down } else { outage.kept_until };
    let from = kept_until.min(outage.down).saturating_sub(SETTLE_TIME);

    let absent = facts
        .started_by(quarantine.ends)
        .filter(|process| !facts.is_in_contact(*process, from, quarantine.ends));
    let entries = absent.flat_map(|process| {
        let beats = move || {
            let own = facts.heartbeats().filter(move |beat| beat.client == process.client);
            own.filter(|beat| beat.shard == quarantine.shard && beat.at <= quarantine.ends)
        };
        beats()
            .rfind(|beat| beat.at < from)
            .into_iter()
            .chain(beats().filter(move |beat| beat.at >= from))
    });
    entries.map(|beat| beat.registered_for).max().unwrap_or_default()
}

/// Whether the registry is complete after an outage, on the server or in the processes' copies.
fn registry_survives(facts: &Facts<'_>, outage: &Outage, quarantine: &Quarantine) -> bool {
    let Facts { deployment, observed, .. } = facts;
    let was_copying = observed.heartbeats.iter().any(|beat| {
        beat.at <= outage.down
            && beat.at + PIECE_COPY_TIME
                >= outage.kept_until.max(outage.down.saturating_sub(PIECE_COPY_TIME))
    });

    // In a fleet, only some of the processes in contact have read the registry.
    let read_from = outage.down.saturating_sub(COPY_TIME);
    let mut readers =
        observed.heartbeats.iter().filter(|beat| (read_from..=outage.down).contains(&beat.at));
    let misses_a_reader = deployment.theme == Theme::Fleet
        && readers.any(|beat| {
            observed.disruptions[beat.client as usize].overlaps(outage.down, quarantine.ends)
        });

    !outage.has_lost_data() || !(was_copying || misses_a_reader)
}

/// Whether a process lost contact right after a heartbeat between the quarantine's start and
/// `until`.
fn has_process_left(facts: &Facts<'_>, quarantine: &Quarantine, until: Time) -> bool {
    facts.heartbeats().any(|beat| {
        (quarantine.begins..until).contains(&beat.at)
            && !facts.stays_in_contact(beat, beat.at + SECOND)
    })
}
