//! Checks that requests are served in FIFO order, and with their TTL.

use std::time::Duration;

use crate::{
    client_log::{Acquisition, Time},
    oracle::facts::Facts,
};

/// How long a request may take to join the queue.
pub(in crate::oracle) const QUEUEING_TIME: Duration = Duration::from_millis(300);

/// The other requests' acquisitions of the same key, each with the time of its first grant.
fn rivals<'a>(facts: &'a Facts<'_>, index: usize) -> impl Iterator<Item = (&'a Acquisition, Time)> {
    let own = &facts.log.acquisitions[index];
    facts
        .leases()
        .filter(move |(other, _)| other.key == own.key && other.request != own.request)
        .filter_map(|(acquisition, lease)| Some((acquisition, lease.grants.first()?.at)))
}

/// A later request must not be granted before one that is already queued.
pub(super) fn is_overtaken(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, requested_at, end, .. } = facts.log.acquisitions[index];
    let granted = facts.observed.leases[index].grants.first().map(|grant| grant.at);
    let until =
        granted.unwrap_or(end?.at.min(requested_at + options.wait).saturating_sub(QUEUEING_TIME));
    if facts.deployment.is_simple()
        || !options.expects_free_key
        || until < requested_at + QUEUEING_TIME
    {
        return None;
    }

    let mut later = rivals(facts, index).filter(|(other, _)| {
        other.requested_at > requested_at + QUEUEING_TIME && !other.options.resumes
    });
    later.find(|(_, at)| *at < until && facts.is_fault_free(requested_at, *at)).map(|(_, at)| at)
}

/// A waiter's id must map to its position, or it could not leave the queue and would join it twice.
pub(super) fn is_misplaced(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let at = facts.observed.leases[index].misplaced?;
    (!facts.has_key_moved(index, at)).then_some(at)
}

/// A lease must not exceed its TTL, or a crashed holder's key would stay locked for too long.
pub(super) fn outlasts_its_ttl(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let at = facts.observed.leases[index].too_long?;
    facts.is_fault_free(facts.log.acquisitions[index].requested_at, at).then_some(at)
}
