//! The rules for quarantines. Each says whether the one with a number broke it.

use std::time::Duration;

use super::{
    assumption::{Facts, MARGIN, TO_READ},
    events::{Heartbeat, Kind, Outage, Quarantine},
};
use crate::{
    book::{Process, Time},
    habits::SHORT_TTLS,
    setup::Setup,
    theme::Theme,
};

const SECOND: Duration = Duration::from_secs(1);
/// What the calls that end a quarantine may take, beside a round trip for each absent process.
const TO_OPEN: Duration = Duration::from_secs(2);
/// How long a process may take to copy the pieces of the manifests that a heartbeat has named.
const TO_COPY: Duration = Duration::from_millis(200);
/// No process has a reason for so many heartbeats within a quarter of a second.
const TOO_MANY: usize = 30;

/// The outage that a quarantine follows.
pub(super) fn cause<'a>(facts: &'a Facts<'_>, quarantine: &Quarantine) -> Option<&'a Outage> {
    facts
        .seen
        .outages
        .iter()
        .rfind(|it| it.shard == quarantine.shard && it.back <= quarantine.begins)
}

/// The quarantine of the same shard before the one with this number.
fn before<'a>(facts: &'a Facts<'_>, number: usize) -> Option<&'a Quarantine> {
    facts.seen.quarantines[..number]
        .iter()
        .rfind(|it| it.shard == facts.seen.quarantines[number].shard)
}

/// Whether the servers' clock can be believed, and each registry has stayed where it was.
pub(super) fn is_measurable(facts: &Facts<'_>, until: Time) -> bool {
    facts.steps.is_empty() && !facts.seen.migrations.touch(Time::ZERO, until)
}

/// Processes that the server does not know get the time to come back.
pub(super) fn is_too_short(facts: &Facts<'_>, number: usize) -> bool {
    let quarantine = &facts.seen.quarantines[number];
    // A holder leaves an old primary within the shortest quarantine once that is a replica.
    // It has also left when an earlier quarantine of the successor is over.
    let opened =
        facts.seen.quarantines[..number].iter().rfind(|it| it.has_opened).map(|it| it.ends);
    let may_have_a_holder = |it: &Outage| match it.kind {
        Kind::Failover { demoted, .. } => {
            (opened.unwrap_or_default()..=quarantine.begins).contains(&it.back)
                && quarantine.ends.saturating_sub(demoted) < SECOND * 2
        }
        Kind::Restart | Kind::Flush => false,
    };
    let needs_a_beat = (facts.site.setup == Setup::Sentinels
        && facts.seen.outages.iter().any(may_have_a_holder))
        || cause(facts, quarantine)
            .is_some_and(|it| it.kind == Kind::Flush && is_noticed(facts, number, it.down));
    let least = match needs_a_beat {
        _ if facts.site.full_quarantine => SHORT_TTLS + MARGIN,
        true => SECOND * 4,
        false => SECOND * 2,
    };
    quarantine.has_opened
        && quarantine.ends + Duration::from_millis(1) < quarantine.begins + least
        && is_measurable(facts, quarantine.ends)
}

/// Whether a process that knew the server as open before a flush has come in this quarantine.
fn is_noticed(facts: &Facts<'_>, number: usize, flushed: Time) -> bool {
    let quarantine = &facts.seen.quarantines[number];
    let from = flushed.saturating_sub(TO_READ);
    let has_known = |heartbeat: &Heartbeat| {
        let mut its =
            facts.pages.processes.iter().filter(|it| it.0.0 == heartbeat.client && it.1 <= from);
        its.any(|(process, ..)| facts.is_in_contact(*process, from, heartbeat.at))
    };
    let mut heartbeats = facts.seen.heartbeats.iter().filter(|it| it.shard == quarantine.shard);
    before(facts, number).is_some_and(|it| it.has_opened && it.ends <= from)
        && facts.are_servers_settled(from, flushed.saturating_sub(Duration::from_nanos(1)))
        && heartbeats
            .any(|it| (quarantine.begins..=quarantine.ends).contains(&it.at) && has_known(it))
}

/// Only behind one address can a process doubt that an open epoch is the latest.
pub(super) fn is_without_cause(facts: &Facts<'_>, number: usize) -> bool {
    let quarantine = &facts.seen.quarantines[number];
    let is_again = before(facts, number).is_some_and(|before| {
        before.has_opened && cause(facts, quarantine).is_none_or(|it| it.back < before.ends)
    });
    is_again && facts.site.setup != Setup::Address && is_measurable(facts, quarantine.begins)
}

/// A server that has just started has little time, so nobody asks it again and again.
pub(super) fn is_hammered(facts: &Facts<'_>, number: usize) -> bool {
    let quarantine = &facts.seen.quarantines[number];
    let is_in_it = |it: &&Heartbeat| {
        it.shard == quarantine.shard && (quarantine.begins..quarantine.ends).contains(&it.at)
    };
    let mut times: Vec<_> =
        facts.seen.heartbeats.iter().filter(is_in_it).map(|it| (it.client, it.at)).collect();
    times.sort_unstable();
    times.windows(TOO_MANY).any(|some| {
        let [(first, from), .., (last, to)] = some else { return false };
        first == last && *to < *from + SECOND / 4
    })
}

/// One process in contact reclaims for all that are absent, as soon as those have given up the
/// rest.
pub(super) fn is_too_long(facts: &Facts<'_>, number: usize) -> bool {
    let Facts { site, seen, pages, .. } = facts;
    let quarantine = &seen.quarantines[number];
    let Some((outage, before)) = cause(facts, quarantine).zip(before(facts, number)) else {
        return false;
    };
    let read_from = outage.down.saturating_sub(TO_READ);
    let in_contact = |until: Time| {
        let each = pages.processes.iter().filter(move |(_, started, _)| *started <= until);
        each.map(move |(process, started, _): &(Process, Time, Time)| {
            *started <= read_from && facts.is_in_contact(*process, read_from, until)
        })
    };
    let outlasts = |seconds: u32| {
        let until =
            quarantine.begins + SECOND * seconds + TO_OPEN + site.latency * 2 * site.clients;
        (quarantine.ends > until
            && !seen.refusals.touch(quarantine.begins, until)
            && is_measurable(facts, until))
        .then_some(until)
    };
    let [with_all, with_one] = match (site.setup, outage.kind) {
        (Setup::Address, _) => [4, 16],
        (Setup::Sentinels, _) => [4, 8],
        (_, Kind::Flush) => [4, 5],
        _ => [2, 5],
    };
    let was_copying = seen.heartbeats.iter().any(|it| {
        it.at <= outage.down
            && it.at + TO_COPY >= outage.kept_until.max(outage.down.saturating_sub(TO_COPY))
    });
    // In a fleet, only some of those that were in contact have read the registry.
    let mut readers =
        seen.heartbeats.iter().filter(|it| (read_from..=outage.down).contains(&it.at));
    let misses_a_reader = site.theme == Theme::Fleet
        && readers.any(|it| seen.troubles[it.client as usize].touch(outage.down, quarantine.ends));
    let has_registry = !outage.has_lost_data() || !(was_copying || misses_a_reader);
    // Beside replicas, the manifest of a process without a locker names no lease.
    let names_leases =
        site.setup == Setup::One || pages.processes.iter().all(|it| pages.has_locker(it.0));
    // A process that leaves half way through has a manifest whose last pieces nobody gets.
    let has_left = |it: &Heartbeat, until: Time| {
        (quarantine.begins..until).contains(&it.at) && !facts.stays_in_contact(it, it.at + SECOND)
    };
    let knows_all = |until| {
        has_registry && names_leases && !seen.heartbeats.iter().any(|it| has_left(it, until))
    };
    // Once those pieces are there, another process takes over from one that leaves.
    let has_left_early =
        seen.heartbeats.iter().any(|beat| has_left(beat, quarantine.begins + SECOND * 4));
    let has_a_deputy = |until| {
        has_registry
            && names_leases
            && !has_left_early
            && in_contact(until).any(|is_there| is_there)
    };

    let is_overdue = outlasts(with_one + 6).is_some_and(has_a_deputy)
        || outlasts(with_all).is_some_and(|until| in_contact(until).all(|it| it))
        || outlasts(with_one)
            .is_some_and(|until| knows_all(until) && in_contact(until).any(|it| it));
    is_overdue && !site.full_quarantine && before.has_opened && before.ends <= read_from
}
