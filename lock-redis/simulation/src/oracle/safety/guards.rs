//! Checks that guards are renewed, and that they report a loss promptly.

use std::time::Duration;

use leasehold::Loss;

use crate::{
    client_log::{Acquisition, Time},
    oracle::{
        facts::{CATCH_UP_TIME, Facts},
        monitor::Inspection,
    },
    setup::Setup,
    theme::Theme,
};

/// How long a notification may take, including the interval between inspections.
const NOTICE_TIME: Duration = Duration::from_millis(500);
/// The interval between two inspections, on the fastest clock.
const INSPECTION_INTERVAL: Duration = Duration::from_millis(253);
/// How long a process may take to renew a lease once all faults are over.
const RENEWAL_TIME: Duration = Duration::from_secs(5);

impl Inspection<'_> {
    /// Records the current state of every guard.
    pub(in crate::oracle) fn record_guards(&mut self) {
        for (index, guard) in &self.log.held {
            let key = self.log.acquisitions[*index].key;
            let is_free = |server| {
                self.view.leases(server, self.log.keys[key].redis_key.as_bytes()).is_empty()
            };
            let lacks_a_vote =
                self.deployment.setup == Setup::Quorum && self.granting_servers(key).any(is_free);

            let lease = &mut self.state.observed.leases[*index];
            lease.lacks_a_vote.update(lacks_a_vote, self.now);
            if guard.is_valid() {
                lease.last_valid = self.now;
                lease.latest_guard_expiry =
                    lease.latest_guard_expiry.max(self.now + guard.remaining());
                lease.was_about_to_expire = guard.remaining() <= INSPECTION_INTERVAL;
            } else if !guard.is_notified() {
                lease.last_unnotified = self.now;
            }
        }
    }
}

/// A holder must be notified as soon as its guard is invalid, unless its whole process is paused.
pub(super) fn is_notified_late(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { process, acquired, .. } = facts.log.acquisitions[index];
    let lease = &facts.observed.leases[index];
    let at = lease.last_unnotified;
    let from = at.checked_sub(NOTICE_TIME)?;

    let was_invalid = lease.last_valid.max(acquired?.at) < from;
    let was_frozen = facts.frozen[process.client as usize].overlaps(from, at);
    (was_invalid && !was_frozen).then_some(at)
}

/// A holder must learn of a revocation from its message. If that is lost, it must find out when it
/// resubscribes, or with its next renewal.
pub(super) fn outlives_its_revocation(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let lease = &facts.observed.leases[index];
    let revoked = facts.grant_revoked_at(index)?;
    let at = lease.last_valid;
    let options = facts.log.acquisitions[index].options;

    let has_renewed = options.renews
        && lease.latest_guard_expiry > revoked + options.ttl
        && facts.clock_steps.is_empty();
    let has_message = at > revoked + NOTICE_TIME && facts.is_fault_free(revoked, at);
    let has_resubscribed =
        at > revoked + CATCH_UP_TIME && facts.is_undisturbed(index, at - CATCH_UP_TIME, at);
    let must_know = has_renewed || has_message || has_resubscribed;

    let listens = facts.log.has_locker(facts.log.acquisitions[index].process);
    (must_know && listens && facts.keeps_data(revoked, at)).then_some(at)
}

/// A revocation must end the lease that it names, or else all earlier leases on its key.
pub(super) fn escapes_a_revocation(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { key, process, acquired, .. } = facts.log.acquisitions[index];
    let acquired_at = acquired.filter(|_| facts.log.has_locker(process))?.at;
    let mut later = facts.log.revocations.iter().filter(|revocation| {
        revocation.targets(index, key) && revocation.requested_at > acquired_at
    });
    let responded_at = later.find_map(|revocation| revocation.responded_at)?;

    let at = facts.observed.leases[index].last_valid;
    (at > responded_at + NOTICE_TIME
        && facts.is_fault_free(acquired_at, at)
        && facts.keeps_data(acquired_at, at))
    .then_some(at)
}

/// A process must detect a forward clock step from its next grant, which shows the server's time.
/// Only [`Theme::Contract`] has steps that no slow response can hide.
pub(super) fn ignores_a_clock_step(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let process = facts.log.acquisitions[index].process;
    let at = *facts.observed.leases[index].missing.last()?;
    let last_step = facts.clock_steps.iter().filter(|step| step.at <= at).max();
    let step = last_step.filter(|step| step.is_forward)?;

    let reveals_step = |other: &Acquisition| {
        other.process == process
            && other.requested_at > step.at + NOTICE_TIME
            && other.acquired.is_some_and(|acquired| acquired.at < at)
    };

    let applies = facts.deployment.theme == Theme::Contract
        && !matches!(facts.deployment.setup, Setup::Quorum | Setup::Cluster)
        && facts.log.has_locker(process)
        && facts.acquisitions().any(reveals_step);
    (applies && !facts.may_be_revoked(index, at)).then_some(at)
}

/// A failed renewal must be retried, so a fault that ended seconds earlier excuses no expiry.
pub(super) fn skips_renewal_retry(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let Acquisition { options, end, .. } = facts.log.acquisitions[index];
    let at = facts.observed.leases[index].last_valid;
    let from = at.checked_sub(RENEWAL_TIME)?;

    let has_expired =
        options.renews && end?.loss == Some(Loss::Expired) && facts.clock_steps.is_empty();
    let is_excused = expires_after_a_partition(facts, index);
    (has_expired && !is_excused && facts.is_undisturbed(index, from, at + NOTICE_TIME))
        .then_some(at)
}

/// How long a renewal may take after a partition with Sentinel or Cluster. Reconnecting can take
/// 1 s, and confirming the primary 4 s. A renewal that fails just before then is retried after a
/// twelfth of the TTL.
pub(in crate::oracle) fn renewal_time_after_a_partition(ttl: Duration) -> Duration {
    RENEWAL_TIME + ttl / 12
}

/// Whether a lease expired before its holder had to renew it after a partition.
pub(in crate::oracle) fn expires_after_a_partition(facts: &Facts<'_>, index: usize) -> bool {
    let Acquisition { options, process, end, .. } = facts.log.acquisitions[index];
    let at = facts.observed.leases[index].last_valid;
    let from = at.saturating_sub(renewal_time_after_a_partition(options.ttl));

    facts.deployment.setup.has_majority()
        && end.is_some_and(|end| end.loss == Some(Loss::Expired))
        && facts.partitions.overlaps(from, at)
        && facts.observed.unreachable[process.client as usize].overlaps(from, at)
}

/// A renewal must regain the votes of the quorum servers that lack the lease.
pub(super) fn regains_no_vote(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let options = facts.log.acquisitions[index].options;
    let lease = &facts.observed.leases[index];

    lease.lacks_a_vote.iter().filter(|_| options.renews).find_map(|gap| {
        let at = gap.end.min(lease.last_valid);
        let from = at.checked_sub(RENEWAL_TIME + options.ttl * 2 / 3)?;
        (gap.start <= from && facts.is_undisturbed(index, from, at)).then_some(at)
    })
}
