//! Checks that a server that is slow, or briefly rejects everything, causes only delays.

use std::time::Duration;

use leasehold::Loss;

use crate::{
    client_log::{Acquisition, DEFAULT_WAIT, End, EndReason, Time},
    oracle::facts::Facts,
    setup::Setup,
    theme::Theme,
};

/// The default of `ttl`.
const DEFAULT_TTL: Duration = Duration::from_secs(30);
/// How long it takes until a process knows that the replicas have its manifest.
const REPLICATION_TIME: Duration = Duration::from_secs(2);

/// A renewed lease with at least the default TTL must survive.
pub(super) fn loses_a_lease(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, changed, end, .. } = facts.log.acquisitions[index];
    let end = end.filter(End::has_lapsed)?;
    let is_promised =
        facts.deployment.theme == Theme::Slowness && options.renews && options.ttl >= DEFAULT_TTL;

    // Behind one address, a server that rejects everything looks as if it had been replaced. A
    // holder then gives up any lease that it does not know to be replicated.
    let is_unreplicated = facts.deployment.setup == Setup::Address
        && end.loss == Some(Loss::Unconfirmed)
        && facts.throttled.overlaps(changed, changed + REPLICATION_TIME);

    (is_promised && !is_unreplicated && !facts.may_be_revoked(index, end.at)).then_some(end.at)
}

/// A request for an uncontended key must succeed within the default wait.
pub(super) fn fails_a_wait(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { key, options, requested_at, .. } = facts.log.acquisitions[index];
    let at = rejected_at(facts, index)?;
    let is_promised = facts.deployment.theme == Theme::Slowness
        && options.wait >= DEFAULT_WAIT
        && options.ttl >= DEFAULT_TTL;

    // Only other requests count as contention, since this one's own lease ends with it.
    let mut others = facts.acquisitions().enumerate().filter(|(other, _)| *other != index);
    let is_contended = others.any(|(_, other)| {
        let until = other.end.map_or(Time::MAX, |end| end.valid_until.max(end.at + DEFAULT_WAIT));
        other.key == key && other.requested_at <= at && until >= requested_at
    });

    let is_open = !facts.throttled.overlaps(requested_at, at) && !facts.deployment.full_quarantine;
    (is_promised && is_open && !is_contended && !facts.may_be_revoked(index, at)).then_some(at)
}

/// A holder must not close a connection that is merely slow.
pub(super) fn drops_a_connection(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { process, requested_at, end, .. } = facts.log.acquisitions[index];
    let held = requested_at..end.map_or(Time::MAX, |end| end.at).min(facts.lifetime(process).ended);
    let is_promised = facts.deployment.theme == Theme::Slowness && facts.throttled.is_empty();

    let disconnect =
        facts.observed.disconnects.iter().find(|event| {
            is_promised && event.client == process.client && held.contains(&event.at)
        })?;
    Some(disconnect.at)
}

/// Under any fault, a wait must last until its deadline, unless a quarantine will outlast it.
pub(super) fn ends_a_wait_early(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, requested_at, met_quarantine, .. } = facts.log.acquisitions[index];
    // The clock of a client may be fast.
    let at = rejected_at(facts, index).filter(|at| *at < requested_at + options.wait * 98 / 100)?;

    let deadline = requested_at + options.wait;
    let may_outlast = facts.has_quarantine(requested_at + options.wait * 9 / 10, deadline)
        || !facts.keeps_data(requested_at, deadline)
        || !facts.clock_steps.is_empty();
    let is_hopeless = met_quarantine && may_outlast;

    // A lease can be revoked before its caller has it.
    (!is_hopeless && !facts.may_be_revoked(index, at)).then_some(at)
}

/// When a request failed, if it is one that must succeed on a free key.
fn rejected_at(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, end, .. } = facts.log.acquisitions[index];
    end.filter(|end| end.reason == EndReason::Refused && options.expects_free_key).map(|end| end.at)
}
