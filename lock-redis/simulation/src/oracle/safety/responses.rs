//! Checks that responses are truthful as long as the servers keep their data.

use crate::{
    client_log::{Acquisition, Time},
    expectation::{Excuse, UnexpectedResponse},
    oracle::{
        facts::{CATCH_UP_TIME, COPY_TIME, Facts, QUARANTINE_MARGIN},
        observations::Outage,
    },
    setup::Setup,
};

impl Facts<'_> {
    /// Whether this interval had no outage or migration, and no process can still have been
    /// recovering from an earlier one.
    pub(in crate::oracle) fn keeps_data(&self, from: Time, to: Time) -> bool {
        self.are_servers_stable(from.saturating_sub(QUARANTINE_MARGIN), to)
            && !self.observed.old_primaries.overlaps(from, to)
    }

    /// Like [`keeps_data`](Self::keeps_data), but also true for a standalone server whose restarts
    /// have lost nothing so far.
    fn loses_nothing(&self, from: Time, to: Time) -> bool {
        let mut earlier = self.outages().filter(|outage| outage.down <= to);
        self.keeps_data(from, to)
            || (self.deployment.setup == Setup::One && !earlier.any(Outage::has_lost_data))
    }
}

/// Whether a fault justifies a response that the workload did not expect.
pub(super) fn is_excused(facts: &Facts<'_>, unexpected: &UnexpectedResponse) -> bool {
    let UnexpectedResponse { acquisition, at, excuse, .. } = *unexpected;
    let requested_at = facts.log.acquisitions[acquisition].requested_at;

    let is_cut_short = facts.has_clock_step_by(at) || facts.may_be_revoked(acquisition, at);
    let by_servers = is_cut_short || !facts.keeps_data(requested_at, at);

    match excuse {
        Excuse::Nothing => false,
        Excuse::Servers => by_servers,
        Excuse::LostData => is_cut_short || !facts.loses_nothing(requested_at, at),
        Excuse::AnyFault => by_servers || !facts.is_fault_free(requested_at, at),
    }
}

/// An expired lease must not return with its old token. A quorum is exempt, because two attempts of
/// one request can get the same token there.
pub(super) fn is_revived(facts: &Facts<'_>, index: usize) -> Option<Time> {
    facts.observed.leases[index]
        .revived
        .filter(|at| facts.deployment.setup != Setup::Quorum && facts.keeps_data(Time::ZERO, *at))
}

/// Tokens must increase on the server. A `Locker` rejects a lower token, so guards would hide this.
pub(super) fn is_granted_an_old_token(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let grant = facts.observed.leases[index].grants.first()?;
    let key = facts.log.acquisitions[index].key;

    let mut earlier = facts
        .leases()
        .filter(|(other, _)| other.key == key)
        .flat_map(|(_, lease)| &lease.grants)
        .filter(|other| other.at < grant.at);

    let must_grow =
        facts.deployment.setup != Setup::Quorum && facts.keeps_data(Time::ZERO, grant.at);
    (must_grow && earlier.any(|other| other.token >= grant.token)).then_some(grant.at)
}

/// The lease of a failed request must be released, even if its TTL is short.
pub(super) fn is_orphaned(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, requested_at, acquired, end, .. } = facts.log.acquisitions[index];
    let failed = end.filter(|_| acquired.is_none() && !options.may_outlast_guard)?.at;

    facts.observed.leases[index].left_over.iter().copied().find(|&at| {
        (failed + CATCH_UP_TIME..requested_at + options.ttl).contains(&at)
            && facts.keeps_data(requested_at, at)
            && facts.is_undisturbed(index, at - CATCH_UP_TIME, at)
    })
}

/// A quorum server that missed a release must receive it once it is reachable again.
pub(super) fn leaves_a_vote(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, end, .. } = facts.log.acquisitions[index];
    let end = end.filter(|_| !options.may_outlast_guard)?;

    facts.observed.leases[index].stray_votes.iter().copied().find(|&at| {
        (end.at + CATCH_UP_TIME..end.valid_until).contains(&at)
            && facts.losses(index, at).next().is_none()
            && facts.is_undisturbed(index, at - CATCH_UP_TIME, at)
    })
}

/// An error with `Effect::None` must leave no lease.
///
/// Two things are released in the background instead: a grant that expired in transit, and the
/// votes of a rejected request on unreachable quorum servers.
pub(super) fn denies_its_effect(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, process, requested_at, failed, reported_no_effect, .. } =
        facts.log.acquisitions[index];
    let at = *facts.observed.leases[index].left_over.first()?;

    let may_have_expired =
        at >= requested_at + options.ttl * 98 / 100 && facts.faults.overlaps(requested_at, at);
    let may_be_votes = facts.deployment.setup == Setup::Quorum
        && failed.is_none()
        && !facts.is_in_contact(process, requested_at, at);

    (reported_no_effect
        && !may_have_expired
        && !may_be_votes
        && facts.loses_nothing(requested_at, at))
    .then_some(at)
}

/// Releasing a revoked lease must report the loss. The server remembers revocations, so this also
/// holds for a retry. But a retry can't tell another process's release of its id from its own.
pub(super) fn hides_a_revocation(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { requested_at, end, .. } = facts.log.acquisitions[index];
    let at = end?.released_at()?;

    let mut calls = facts.log.revocations.iter();
    let is_released = calls.any(|call| call.is_release && call.only == Some(index));
    let is_revoked = facts.grant_revoked_at(index)? < end?.at && !is_released;
    (is_revoked && facts.keeps_data(requested_at, at) && facts.clock_steps.is_empty()).then_some(at)
}

/// A release must report a loss if a rival has held the key, even on a quorum, after the guard has
/// expired, or after a clock step. Only a retried release may get this wrong.
pub(super) fn hides_a_rival(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { process, requested_at, rival, end, .. } = facts.log.acquisitions[index];
    let at = rival.and(end?.released_at())?;

    let is_first_attempt = facts.is_in_contact(process, end?.at.saturating_sub(COPY_TIME), at);
    (is_first_attempt && facts.keeps_data(requested_at, at)).then_some(at)
}
