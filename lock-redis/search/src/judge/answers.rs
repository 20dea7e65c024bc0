//! The rules by which answers are honest while the servers keep their data. Each says when the
//! tenure with a number broke it.

use super::{
    assumption::{Facts, MARGIN, TO_READ},
    events::Outage,
    guards::is_undisturbed,
    safety::TO_ACT,
    terms::is_calm,
};
use crate::{
    book::{Tenure, Time},
    expectation::{Excuse, Surprise},
    setup::Setup,
};

impl Facts<'_> {
    /// Whether the servers have had no outage or migration in this time, and no process can still
    /// have been catching up with an earlier one.
    pub(super) fn keeps_data(&self, from: Time, to: Time) -> bool {
        self.are_servers_calm(from.saturating_sub(MARGIN), to)
            && !self.seen.old_primaries.touch(from, to)
    }

    /// The same, or there is one server, whose restarts have lost nothing so far.
    fn loses_nothing(&self, from: Time, to: Time) -> bool {
        let mut earlier = self.seen.outages.iter().filter(|it| it.down <= to);
        self.keeps_data(from, to)
            || (self.site.setup == Setup::One && !earlier.any(Outage::has_lost_data))
    }
}

pub(super) fn is_excused(facts: &Facts<'_>, surprise: &Surprise) -> bool {
    let Surprise { tenure, at, excuse, .. } = *surprise;
    let requested_at = facts.pages.tenures[tenure].requested_at;
    let is_cut_short =
        facts.steps.iter().any(|(step, _)| *step <= at) || facts.may_be_revoked(tenure, at);
    let by_servers = is_cut_short || !facts.keeps_data(requested_at, at);
    match excuse {
        Excuse::Nothing => false,
        Excuse::Servers => by_servers,
        Excuse::LostData => is_cut_short || !facts.loses_nothing(requested_at, at),
        Excuse::AnyFault => by_servers || !is_calm(facts, requested_at, at),
    }
}

/// On a quorum, two tries of one request can have the same token.
pub(super) fn is_revived(facts: &Facts<'_>, number: usize) -> Option<Time> {
    facts.seen.stored[number]
        .revived
        .filter(|at| facts.site.setup != Setup::Quorum && facts.keeps_data(Time::ZERO, *at))
}

/// A `Locker` refuses a token that goes back, so this looks at what the server has granted.
pub(super) fn is_granted_an_old_token(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let grant = facts.seen.stored[number].grants.first()?;
    let key = facts.pages.tenures[number].key;
    let its = facts.pages.tenures.iter().zip(&facts.seen.stored).filter(|(it, _)| it.key == key);
    let mut earlier = its.flat_map(|(_, stored)| &stored.grants).filter(|it| it.at < grant.at);
    let must_grow = facts.site.setup != Setup::Quorum && facts.keeps_data(Time::ZERO, grant.at);
    (must_grow && earlier.any(|it| it.token >= grant.token)).then_some(grant.at)
}

/// A request that has failed is released, also if its ttl is short.
pub(super) fn is_orphaned(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, requested_at, got, end, .. } = facts.pages.tenures[number];
    let failed = end.filter(|_| got.is_none() && !terms.may_stay)?.at;
    facts.seen.stored[number].left_over.iter().copied().find(|&at| {
        (failed + TO_ACT..requested_at + terms.ttl).contains(&at)
            && facts.keeps_data(requested_at, at)
            && is_undisturbed(facts, number, at - TO_ACT, at)
    })
}

/// A server of a quorum that has missed a release gets it when it is back.
pub(super) fn leaves_a_vote(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, end, .. } = facts.pages.tenures[number];
    let end = end.filter(|_| !terms.may_stay)?;
    facts.seen.stored[number].stray_votes.iter().copied().find(|&at| {
        (end.at + TO_ACT..end.valid_until).contains(&at)
            && facts.losses(number, at).next().is_none()
            && is_undisturbed(facts, number, at - TO_ACT, at)
    })
}

/// `Effect::None` is certain. But a grant that has run out on its way is released in the
/// background, like a dropped guard. So are the votes of a refused request on the servers of a
/// quorum that it can't reach.
pub(super) fn denies_its_effect(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { terms, process, requested_at, failed, denies_effect, .. } =
        facts.pages.tenures[number];
    let at = *facts.seen.stored[number].left_over.first()?;
    let may_have_run_out =
        at >= requested_at + terms.ttl * 98 / 100 && facts.faults.touch(requested_at, at);
    let may_be_votes = facts.site.setup == Setup::Quorum
        && failed.is_none()
        && !facts.is_in_contact(process, requested_at, at);
    (denies_effect && !may_have_run_out && !may_be_votes && facts.loses_nothing(requested_at, at))
        .then_some(at)
}

/// The server remembers a revocation, so not even a repeated release has to guess.
pub(super) fn hides_a_revocation(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { requested_at, end, .. } = facts.pages.tenures[number];
    let (_, at) = end?.answer.filter(|(was_held, _)| *was_held)?;
    let is_revoked =
        (facts.grant(number)?.at..end?.at).contains(&facts.seen.stored[number].revoked?);
    (is_revoked && facts.keeps_data(requested_at, at) && facts.steps.is_empty()).then_some(at)
}

/// This one also holds on a quorum, after the end of the guard, and after a step of the clock. A
/// release that is repeated may guess.
pub(super) fn hides_a_rival(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let Tenure { process, requested_at, rival, end, .. } = facts.pages.tenures[number];
    let (_, at) = rival.and(end?.answer).filter(|(was_held, _)| *was_held)?;
    let is_first_copy = facts.is_in_contact(process, end?.at.saturating_sub(TO_READ), at);
    (is_first_copy && facts.keeps_data(requested_at, at)).then_some(at)
}
