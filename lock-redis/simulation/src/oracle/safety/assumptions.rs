//! Decides whether a lease had to survive, by "What each setup assumes" in
//! `docs/internals/simulation.md`.
//!
//! Fault plans deliberately exceed these assumptions, so one run has both leases that must survive
//! and leases that may be lost.

use std::time::Duration;

use super::manifests::MAX_PREPUBLISHED_TTL;
use crate::{
    client_log::{Acquisition, Process, Revocation, Time},
    oracle::{
        facts::{CONFIRMATION_WINDOW, COPY_TIME, Facts},
        observations::{LeaseObservations, Outage, OutageKind},
    },
    setup::Setup,
    theme::Theme,
};

const SECOND: Duration = Duration::from_secs(1);
/// How long before and after an outage a process must be in contact.
const CONTACT_MARGIN: Duration = Duration::from_secs(2);
/// The guarantees allow a failover to lose a revocation that is "only seconds old".
const RECENT_REVOCATION: Duration = Duration::from_secs(10);
/// Replaces [`COPY_TIME`] in a fleet, whose processes take turns to read the registry.
const FLEET_COPY_TIME: Duration = Duration::from_secs(7);
/// How many seconds of writes a restart may lose without forgetting an absent holder's leases.
const MAX_RESTART_LOSS: Duration = Duration::from_secs(2);
/// How long an old primary may keep renewing a lease after its replica has fallen behind.
const MAX_FAILOVER_LAG: Duration = Duration::from_secs(8);
/// Outages that are closer together than this count as one.
const MIN_OUTAGE_GAP: Duration = Duration::from_secs(7);

impl Facts<'_> {
    /// Whether the process that revoked this lease, or one that has copied the revocation, stayed
    /// in contact until `until`.
    pub(super) fn remembers_revocation(&self, index: usize, until: Time) -> bool {
        let Some(revoked) = self.observed.leases[index].revoked else { return false };
        let ended_this_lease = |revocation: &&Revocation| {
            revocation.targets(index, self.log.acquisitions[index].key)
                && !revocation.found_nothing
                && (revocation.requested_at..=revocation.responded_at.unwrap_or(Time::MAX))
                    .contains(&revoked)
        };

        let copied_at = revoked + SECOND + COPY_TIME;
        let has_reader = self.deployment.theme != Theme::Fleet
            && self.keeps_data(revoked, copied_at)
            && self.started_by(revoked).any(|process| self.is_in_contact(process, revoked, until));
        let needed_until = if has_reader { until.min(copied_at) } else { until };

        let is_remembered = |&Revocation { by, requested_at, responded_at, .. }: &Revocation| {
            responded_at
                .is_some_and(|responded_at| self.are_servers_stable(requested_at, responded_at))
                && self.is_in_contact(by, requested_at, needed_until)
                && !self.is_only_on_old_primary(by, revoked, until)
        };
        self.log.revocations.iter().filter(ended_this_lease).any(is_remembered)
            && !self.observed.migrations.overlaps(revoked, until)
    }

    /// Whether a failover behind one address has lost a revocation, and the process that made it
    /// still uses the old primary at `until`. It can't restore the revocation before it switches.
    fn is_only_on_old_primary(&self, revoker: Process, revoked: Time, until: Time) -> bool {
        let is_lost_in = |outage: &Outage| {
            let OutageKind::Failover { demoted, .. } = outage.kind else { return false };
            let has_switched = self.heartbeats().any(|beat| {
                beat.client == revoker.client && beat.at >= outage.back && beat.at + SECOND <= until
            });
            outage.kept_until <= revoked
                && outage.down <= revoked + RECENT_REVOCATION
                && (outage.back..=demoted).contains(&until)
                && !has_switched
        };
        self.deployment.setup == Setup::Address && self.outages().any(is_lost_in)
    }

    /// Whether the lease had to last until `until`, because no documented exception applies.
    pub(super) fn must_survive(&self, index: usize, until: Time) -> bool {
        let acquisition = &self.log.acquisitions[index];
        let is_cut_short = self
            .clock_steps
            .iter()
            .any(|step| step.is_forward && (acquisition.requested_at..=until).contains(&step.at));

        !self.may_be_revoked(index, until)
            && !is_cut_short
            && !self.has_two_newest_primaries(acquisition.requested_at, until)
            && !self.has_forgotten_an_old_primary(acquisition.requested_at, until)
            && !self.has_forgotten_its_promotion(acquisition.requested_at, until)
            && self.losses(index, until).all(|loss| self.survives(index, loss, until))
    }

    /// Whether an old primary runs during this interval, and its successor has lost data meanwhile.
    /// The old primary's clients are not notified, and the successor no longer waits for them.
    fn has_forgotten_an_old_primary(&self, from: Time, to: Time) -> bool {
        let is_concurrent_loss = |outage: &Outage| {
            !outage.is_failover()
                && outage.has_lost_data()
                && outage.down <= to
                && self.has_old_primary(outage.down, outage.back)
        };
        self.has_old_primary(from, to) && self.outages().any(is_concurrent_loss)
    }

    /// Whether an old primary runs during this interval, and its successor has restarted while it
    /// was running. Even if it has kept its data, it then extends leases before the margin is over.
    fn has_forgotten_its_promotion(&self, from: Time, to: Time) -> bool {
        let is_concurrent_restart = |outage: &Outage| {
            let mut old_primaries = self.observed.old_primaries.overlapping(from, to);
            outage.kind == OutageKind::Restart
                && outage.down <= to
                && old_primaries.any(|old| old.start <= outage.back && outage.down <= old.end)
        };
        self.deployment.setup == Setup::Address
            && self.deployment.full_quarantine
            && self.outages().any(is_concurrent_restart)
    }

    /// Whether a lease outside the assumptions may have displaced this one. An old primary that
    /// keeps running issues higher tokens, and the highest token wins when both are reclaimed.
    pub(super) fn may_be_displaced(&self, index: usize, until: Time) -> bool {
        let acquisition = &self.log.acquisitions[index];
        let Some(grant) = self.grant(index) else { return false };

        let is_rival = |other: usize| {
            let candidate = &self.log.acquisitions[other];
            let is_reclaimable =
                candidate.acquired.is_some() || self.deployment.setup == Setup::Address;
            let is_later = self
                .grant(other)
                .is_some_and(|later| later.at <= until && later.token > grant.token);
            candidate.key == acquisition.key
                && is_reclaimable
                && is_later
                && !self.must_survive(other, until)
        };

        let has_failed_over = self.losses(index, until).any(Outage::is_failover);
        has_failed_over && (0..self.observed.leases.len()).any(is_rival)
    }

    /// Whether the setup's assumption covers the lease in this data loss.
    fn survives(&self, index: usize, loss: &Outage, until: Time) -> bool {
        let acquisition = &self.log.acquisitions[index];
        let is_hidden = loss.kind == OutageKind::Flush
            && self.observed.registry_returns.iter().any(|at| (loss.back..=until).contains(at));
        if is_hidden || self.has_clock_step_by(until) {
            return false;
        }

        let (begins, ends) = self.contact_window(loss, until);
        let key_has_moved =
            self.observed.key_migrations[acquisition.key].overlaps(acquisition.requested_at, until);
        let has_moved = key_has_moved
            || self.observed.migrations.overlaps(begins.saturating_sub(MIN_OUTAGE_GAP), until)
            || self.has_missed_a_move(index, begins);

        match loss.kind {
            OutageKind::Failover { old, .. } => {
                let is_lag_tolerable =
                    self.last_extended_by(index, old, loss) <= loss.kept_until + MAX_FAILOVER_LAG;
                let is_known = self.is_published(index, loss, loss.kept_until)
                    || self.gives_up(index, loss, until);
                let is_known = is_known && !has_moved && !self.has_new_replica(loss);
                is_lag_tolerable
                    && (is_known || (self.deployment.full_quarantine && !key_has_moved))
            }
            _ if self.deployment.full_quarantine => !key_has_moved,
            OutageKind::Restart | OutageKind::Flush => {
                // The servers of a quorum don't announce a flush.
                let is_announced =
                    loss.kind == OutageKind::Restart || self.deployment.setup != Setup::Quorum;
                let process = acquisition.process;

                // The lease survives through its holder, the server's own data, or a witness.
                let by_holder = is_announced
                    && self.listens(process, loss)
                    && self.is_in_contact(process, begins.saturating_sub(CONTACT_MARGIN), ends);
                let by_server = loss.down <= loss.kept_until + MAX_RESTART_LOSS
                    && self.is_published(index, loss, loss.kept_until);
                let by_others = by_server || (is_announced && self.has_witness(index, loss, until));

                (by_holder && !key_has_moved) || (by_others && !has_moved)
            }
        }
    }

    /// Whether a slot migrated during this acquisition, and the holder had no chance to send a
    /// heartbeat between then and `before`. A renamed registry starts without the holder.
    pub(super) fn has_missed_a_move(&self, index: usize, before: Time) -> bool {
        let Acquisition { process, requested_at, .. } = self.log.acquisitions[index];
        let ends = self.observed.migrations.iter().map(|migration| migration.end);
        let Some(last) = ends.filter(|ended| (requested_at..before).contains(ended)).max() else {
            return false;
        };

        let mut starts = (0..)
            .map(|seconds| last + SECOND * seconds)
            .take_while(|from| *from + MIN_OUTAGE_GAP <= before);
        !starts.any(|from| self.is_in_contact(process, from, from + COPY_TIME))
    }

    /// Whether the server that is promoted behind one address had only just become a replica. The
    /// manifests then still say that their primary has no replica.
    fn has_new_replica(&self, loss: &Outage) -> bool {
        let is_recent = |earlier: &Outage| {
            let OutageKind::Failover { demoted, .. } = earlier.kind else { return false };
            earlier.back < loss.back
                && demoted <= loss.back
                && loss.kept_until < demoted + COPY_TIME
        };
        self.deployment.setup == Setup::Address && self.outages().any(is_recent)
    }

    /// The start and end of the time in which a process must be in contact, for this loss and the
    /// outages that count as one with it.
    fn contact_window(&self, loss: &Outage, until: Time) -> (Time, Time) {
        let mut begins = loss.down;
        let mut ends = loss.serves.min(until);

        // One pass in each direction merges chains of later and of earlier outages.
        let outages =
            self.outages().filter(|outage| outage.shard == loss.shard && outage.down <= until);
        for outage in outages.clone().chain(outages.rev()) {
            let serves = outage.serves.min(until);
            if outage.down < ends + MIN_OUTAGE_GAP && begins < serves + MIN_OUTAGE_GAP {
                begins = begins.min(outage.down);
                ends = ends.max(serves);
            }
        }

        (begins, until.min(ends + CONTACT_MARGIN))
    }

    /// Whether the holder had a full second in contact to publish the lease, between its last
    /// change and `before`.
    pub(super) fn is_published(&self, index: usize, loss: &Outage, before: Time) -> bool {
        self.has_published(index, self.last_change(index, loss), before)
    }

    /// Whether the holder had a full second in contact between `changed` and `before`.
    pub(super) fn has_published(&self, index: usize, changed: Time, before: Time) -> bool {
        let process = self.log.acquisitions[index].process;
        let starts = (0..).map(|quarter| changed + SECOND * quarter / 4);
        starts.take_while(|from| *from + SECOND <= before).any(|from| {
            self.is_in_contact(process, from, from + SECOND)
                && self.are_servers_stable(from.saturating_sub(CONTACT_MARGIN), from + SECOND)
        })
    }

    /// When the lease last changed in a way that needs a new manifest, and that this loss can undo.
    fn last_change(&self, index: usize, loss: &Outage) -> Time {
        let acquisition = &self.log.acquisitions[index];
        if acquisition.options.ttl <= MAX_PREPUBLISHED_TTL {
            return acquisition.changed;
        }

        let renewals = self.observed.leases[index].expiry_updates.iter().filter(|renewal| {
            renewal.at <= loss.down || loss.leaves_behind(renewal.server, renewal.at)
        });
        renewals.map(|renewal| renewal.at).fold(acquisition.changed, Time::max)
    }

    /// Whether a process can notice this loss at once. Only a `Locker` listens for a flush.
    fn listens(&self, process: Process, loss: &Outage) -> bool {
        loss.kind != OutageKind::Flush || self.log.has_locker(process)
    }

    /// Whether this loss is a power failure that a process may notice too late. Unless it holds a
    /// lease on that server, it polls only every 3 s, which exceeds the shortest quarantine.
    fn may_sleep_through(&self, process: Process, loss: &Outage, until: Time) -> bool {
        let is_held_there = |(acquisition, lease): (&Acquisition, &LeaseObservations)| {
            acquisition.process == process
                && acquisition.acquired_at().is_some_and(|at| at <= loss.down)
                && acquisition.end.is_none_or(|end| end.at >= until)
                && lease.last_valid + SECOND >= until
                && lease.grants.iter().any(|grant| grant.shard == loss.shard)
        };

        self.observed.power_failures.contains(&loss.down)
            && loss.serves < loss.down + CONTACT_MARGIN
            && !self.leases().any(is_held_there)
    }

    /// Whether some process had copied the lease's manifest, and was in contact to reclaim it.
    fn has_witness(&self, index: usize, loss: &Outage, until: Time) -> bool {
        let (begins, mut ends) = self.contact_window(loss, until);

        // Only the first heartbeat after a flush announces it.
        for flush in self
            .losses(index, ends)
            .filter(|outage| outage.kind == OutageKind::Flush && outage.down >= begins)
        {
            let mut heartbeats = self.heartbeats();
            let first = heartbeats.find(|beat| beat.shard == flush.shard && beat.at >= flush.down);
            ends = ends.max(first.map_or(until, |beat| until.min(beat.at + CONTACT_MARGIN)));
        }

        let copy_time =
            if self.deployment.theme == Theme::Fleet { FLEET_COPY_TIME } else { COPY_TIME };
        let from = begins.saturating_sub(copy_time);
        let is_witness = |process: Process| {
            // A process subscribes to epoch announcements with its first lock.
            let is_notified = loss.kind != OutageKind::Flush || self.has_locked(process, from);
            is_notified
                && self.listens(process, loss)
                && !self.may_sleep_through(process, loss, ends)
                && self.is_in_contact(process, from, ends)
        };

        // In a fleet, the process that is in contact may have only a summary of the registry.
        let may_be_unnamed =
            self.deployment.theme == Theme::Fleet && self.outlasts_the_limit(index, loss, until);

        self.is_published(index, loss, from + SECOND)
            && !may_be_unnamed
            && self.started_by(from).any(is_witness)
    }

    /// Whether a long lease needs protection for longer than an epoch waits for unnamed leases.
    fn outlasts_the_limit(&self, index: usize, loss: &Outage, until: Time) -> bool {
        self.log.acquisitions[index].options.ttl > MAX_PREPUBLISHED_TTL
            && until > loss.down + MAX_PREPUBLISHED_TTL
    }

    /// Whether the holder gives up its unreplicated lease in time, and the new primary waits for it
    /// to do so.
    fn gives_up(&self, index: usize, loss: &Outage, until: Time) -> bool {
        let process = self.log.acquisitions[index].process;
        let from = loss.kept_until.saturating_sub(COPY_TIME);
        let is_registered = self.has_locked(process, from)
            && self.is_in_contact(process, from, loss.kept_until)
            && self
                .are_servers_stable(from, loss.kept_until.saturating_sub(Duration::from_nanos(1)));

        // Behind one address, a holder trusts the old primary for as long as it responds.
        let stays_with_old_primary = matches!(loss.kind, OutageKind::Failover { demoted, .. }
            if self.deployment.setup == Setup::Address
                && loss.down == loss.back
                && demoted.min(until) > loss.kept_until + MAX_FAILOVER_LAG);

        // Without a `Locker`, nothing tells the holder to give its lease up.
        is_registered
            && !stays_with_old_primary
            && (self.log.has_locker(process) || !self.outlasts_the_limit(index, loss, until))
            && !self.frozen[process.client as usize].overlaps(loss.kept_until, until)
    }

    /// When the old primary last granted or extended the lease in a response that the holder
    /// trusts.
    fn last_extended_by(&self, index: usize, old: usize, loss: &Outage) -> Time {
        let is_trusted = |at: &Time| {
            !self.deployment.setup.has_majority() || *at <= loss.back + CONFIRMATION_WINDOW
        };
        self.observed.leases[index]
            .expiry_updates
            .iter()
            .filter(|update| update.server == old)
            .map(|update| update.at)
            .filter(is_trusted)
            .max()
            .unwrap_or_default()
    }
}
