//! The rules by which a new epoch waits for an absent holder that it knows. Each says when the wait
//! for the tenure with a number ended too soon.
//!
//! A short wait does harm only if that holder has just got a further lease, which few runs have.

use std::time::Duration;

use super::{
    assumption::{Facts, MARGIN},
    events::{Kind, Quarantine},
    quarantines::{cause, is_measurable},
};
use crate::{
    book::{Tenure, Time},
    setup::Setup,
};

const SECOND: Duration = Duration::from_secs(1);

/// For how long a holder without contact may rely on a lease that no manifest names.
pub(super) const DOUBT: Duration = Duration::from_secs(4);

/// A process dates what it reports by its own clock, and a round trip late.
const INACCURACY: Duration = Duration::from_millis(250);

pub(super) fn opens_too_soon(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let mut opened = facts.seen.quarantines.iter().filter(|quarantine| quarantine.has_opened);
    let is_short = |quarantine: &&Quarantine| {
        served_until(facts, number, quarantine, quarantine.ends)
            .is_some_and(|served| quarantine.ends < served + DOUBT)
    };
    opened.find(is_short).map(|quarantine| quarantine.ends)
}

/// An old primary would not see the renewal of any lease, and could give its key to that holder.
pub(super) fn renews_too_soon(facts: &Facts<'_>, number: usize) -> Option<Time> {
    facts.seen.quarantines.iter().find_map(|quarantine| {
        let served = served_until(facts, number, quarantine, quarantine.begins)?;
        let renewals = facts.seen.stored.iter().flat_map(|stored| &stored.renewed);
        let first = renewals
            .filter(|(shard, at)| {
                *shard == quarantine.shard
                    && (quarantine.begins..served.min(quarantine.ends)).contains(at)
            })
            .map(|(_, at)| *at)
            .min()?;
        served_until(facts, number, quarantine, first).map(|_| first)
    })
}

/// Until when an old primary may serve the holder of this tenure. `None` unless the server has kept
/// its manifest, and has not heard of it from before this quarantine until `at`.
fn served_until(
    facts: &Facts<'_>,
    number: usize,
    quarantine: &Quarantine,
    at: Time,
) -> Option<Time> {
    let Tenure { process, terms, requested_at, end, .. } = facts.pages.tenures[number];
    let outage = cause(facts, quarantine)?;
    let kept_until = outage.kept_until.min(outage.down);

    let is_first_outage = facts.seen.outages.iter().filter(|other| other.down <= at).count() == 1;
    let is_known = facts.pages.tenures[number].got.is_some()
        && facts.grant(number)?.shard == quarantine.shard
        && end?.at > kept_until
        && requested_at + terms.ttl > at
        && facts.is_published(number, outage, kept_until)
        && !facts.may_be_revoked(number, at);
    if !(is_first_outage && is_known && is_measurable(facts, at)) {
        return None;
    }

    let heartbeats = || {
        facts
            .seen
            .heartbeats
            .iter()
            .filter(|beat| beat.client == process.0 && beat.shard == quarantine.shard)
    };
    let last = heartbeats().rfind(|beat| beat.at <= kept_until)?;
    if heartbeats().any(|beat| (outage.back..=at).contains(&beat.at)) {
        return None;
    }

    let by_old_primary = match (facts.site.setup, outage.kind) {
        _ if facts.site.full_quarantine => Time::ZERO,
        (Setup::Address, Kind::Failover { .. }) if last.has_replicas => last.at + MARGIN,
        (Setup::Sentinels, Kind::Failover { demoted, .. }) => {
            demoted.min(quarantine.begins + SECOND * 4)
        }
        _ => Time::ZERO,
    };
    Some(by_old_primary.max(quarantine.begins + SECOND) - INACCURACY)
}
