//! The rules that keep the grants of a replaced primary from doing harm. Each says when the tenure
//! with a number broke it.

use std::time::Duration;

use super::{
    assumption::{CONFIRMED_FOR, Facts},
    events::{Heartbeat, Kind, Mention},
};
use crate::{
    book::{Tenure, Time},
    setup::Setup,
};

/// For how long a process keeps away from an old primary, at the least.
const KEEPS_AWAY: Duration = Duration::from_secs(10);
/// The first second of an epoch, and what a process may be wrong by about when that began.
const FIRST_SECOND: Duration = Duration::from_secs(2);

pub(super) fn is_of_a_replaced_primary(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let (at, _) = facts.pages.tenures[number].got.filter(|_| facts.site.setup.has_majority())?;
    let grant = facts.grant(number)?;
    // A replica of that primary may take over in turn, and then it answers for the lease.
    let mut stored = facts.seen.stored[number].prolonged.iter();
    let has_passed_on = stored.any(|(server, from, _)| *server != grant.server && *from <= at);
    (grant.replaced_for? > CONFIRMED_FOR && !has_passed_on).then_some(at)
}

/// Its token is great, so it would end a lease that the next primary has extended.
pub(super) fn is_passed_on_unconfirmed(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let mut mentions = facts.seen.stored[number].mentions.iter();
    // A release harms nobody on the server that has granted its lease.
    let is_harmless = |it: &Mention| {
        it.is_release && facts.grant(number).is_some_and(|grant| grant.server == it.server)
    };
    let at = mentions.find(|it| it.replaced_for > CONFIRMED_FOR && !is_harmless(it))?.at;
    // After a second failover, a replica of the old primary can have brought it along.
    let failovers = facts.losses(number, at).filter(|it| matches!(it.kind, Kind::Failover { .. }));
    (facts.site.setup.has_majority() && failovers.count() == 1).then_some(at)
}

/// An epoch that has not waited for a process may have extended the lease that this one followed.
pub(super) fn is_released_again_too_late(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { requested_at, end, .. } = facts.pages.tenures[number];
    let (_, released) = end?.answer?;
    let is_too_late = |mention: &&Mention| {
        let Some(quarantine) = facts.seen.quarantines.iter().rfind(|it| it.begins <= mention.at)
        else {
            return false;
        };
        let mut its = facts.seen.heartbeats.iter().filter(|it| it.client == mention.client);
        let came =
            its.find(|it| it.at >= quarantine.begins).filter(|it| it.server == mention.server);
        let is_late = came.is_some_and(|it| it.at > quarantine.ends && it.at > released);
        mention.is_release
            && quarantine.has_opened
            && is_late
            && requested_at > quarantine.begins + FIRST_SECOND
    };
    let at = facts.seen.stored[number].mentions.iter().find(is_too_late)?.at;
    (facts.site.setup == Setup::Address && facts.steps.is_empty()).then_some(at)
}

/// A process that has met the next primary takes no lock from the old one.
pub(super) fn goes_back(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let (Tenure { process, requested_at, got, .. }, grant) =
        (&facts.pages.tenures[number], facts.grant(number)?);
    let replaced = grant.at - grant.replaced_for?;
    let has_met = |it: &Heartbeat| {
        let responded_at = it.at + Duration::from_millis(100);
        it.client == process.0
            && it.at >= replaced.max(facts.life(*process).0)
            && (responded_at..it.at + KEEPS_AWAY).contains(&grant.at)
            && responded_at <= *requested_at
            && it.server != grant.server
            && facts.is_in_contact(*process, it.at, responded_at)
    };
    // An epoch begins with its first heartbeat, which may come after that of the next primary.
    let began = facts.seen.outages.iter().rfind(|it| it.back < replaced);
    let was_unused = began.is_some_and(|began| {
        facts.seen.heartbeats.iter().all(|it| !(began.back..=replaced).contains(&it.at))
    });
    let looks_newest = was_unused || facts.has_two_newest_primaries(replaced, grant.at);
    let is_wrong = facts.site.setup == Setup::Address && !looks_newest && facts.steps.is_empty();
    got.map(|(at, _)| at).filter(|_| is_wrong && facts.seen.heartbeats.iter().any(has_met))
}
