//! The queries that the oracle's rules make about a finished run.
//!
//! Intervals from `from` to `to` include both ends. An `index` identifies an acquisition. Events
//! are listed in chronological order.

use std::{slice::Iter, time::Duration};

use leasehold_testkit::harness::Run;

use super::observations::{
    Grant, Heartbeat, Intervals, LeaseObservations, Observations, Outage, OutageKind, Quarantine,
};
use crate::{
    client_log::{Acquisition, ClientLog, Lifetime, Process, Time},
    deployment::Deployment,
    jobs::JobRun,
    setup::Setup,
};

/// How long a process must be in contact to have copied the other processes' manifests.
pub(super) const COPY_TIME: Duration = Duration::from_secs(4);
/// The default of `quarantine_margin`.
pub(super) const QUARANTINE_MARGIN: Duration = Duration::from_secs(12);
/// How long after a failover Sentinels or a Cluster can still confirm the old primary.
pub(super) const CONFIRMATION_WINDOW: Duration = Duration::from_millis(3_500);
/// How long after the last fault a request for a free key may fail, if no process has crashed.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(8);
/// How long a process that is back in contact may take to reach its server and catch up.
pub(super) const CATCH_UP_TIME: Duration = Duration::from_secs(6);
/// How long after a quarantine the calls that it delayed may still be in flight.
const QUARANTINE_AFTERMATH: Duration = Duration::from_secs(2);
/// A fault of a single call counts as a lasting fault if it takes longer than this.
const MAX_CALL_FAULT: Duration = Duration::from_secs(2);

/// Everything that is known about a finished run.
pub(super) struct Facts<'a> {
    pub(super) deployment: &'a Deployment,
    pub(super) log: &'a ClientLog,
    pub(super) observed: &'a Observations,
    /// When each client was frozen.
    pub(super) frozen: Vec<Intervals>,
    /// When each client's application code was blocked while its backend kept running.
    pub(super) blocked: Vec<Intervals>,
    /// When any fault was active.
    pub(super) faults: Intervals,
    /// Like `faults`, without those that only affect a single call.
    pub(super) lasting_faults: Intervals,
    /// When a server rejected every command.
    pub(super) throttled: Intervals,
    /// When the network was partitioned anywhere.
    pub(super) partitions: Intervals,
    pub(super) clock_steps: Vec<ClockStep>,
}

/// A jump of the servers' wall clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClockStep {
    pub(super) at: Time,
    pub(super) is_forward: bool,
}

impl<'a> Facts<'a> {
    pub(super) fn new(
        run: &Run,
        deployment: &'a Deployment,
        log: &'a ClientLog,
        observed: &'a Observations,
    ) -> Self {
        let frozen = vec![Intervals::default(); deployment.clients as usize + 1];
        let mut facts = Self {
            deployment,
            log,
            observed,
            blocked: frozen.clone(),
            frozen,
            faults: Intervals::default(),
            lasting_faults: Intervals::default(),
            throttled: Intervals::default(),
            partitions: Intervals::default(),
            clock_steps: Vec::new(),
        };

        for fault in &run.faults {
            let from = Time::from_nanos(fault.from_ns);
            let to = Time::from_nanos(fault.to_ns);
            facts.faults.add(from, to);

            let affects_one_call =
                ["lose", "delay", "refuse script"].iter().any(|verb| fault.words.starts_with(verb));
            if !affects_one_call || to > from + MAX_CALL_FAULT {
                facts.lasting_faults.add(from, to);
            }

            if let Some(client) = fault.client.filter(|_| fault.words.starts_with("pause")) {
                facts.frozen[client as usize].add(from, to);
            } else if let Some(client) = fault.client.filter(|_| fault.words.starts_with("block")) {
                facts.blocked[client as usize].add(from, to);
            } else if fault.words.starts_with("throttle") {
                facts.throttled.add(from, to);
            } else if ["isolate", "cut"].iter().any(|verb| fault.words.starts_with(verb)) {
                facts.partitions.add(from, to);
            } else if fault.words.starts_with("step clock of server") {
                facts
                    .clock_steps
                    .push(ClockStep { at: from, is_forward: fault.words.contains("by +") });
            }
        }

        for &at in &observed.rejected_scripts {
            facts.faults.add(at, at);
        }
        facts
    }

    pub(super) fn acquisitions(&self) -> Iter<'a, Acquisition> {
        self.log.acquisitions.iter()
    }

    pub(super) fn job_runs(&self) -> Iter<'a, JobRun> {
        self.log.job_runs.iter()
    }

    pub(super) fn outages(&self) -> Iter<'a, Outage> {
        self.observed.outages.iter()
    }

    pub(super) fn quarantines(&self) -> Iter<'a, Quarantine> {
        self.observed.quarantines.iter()
    }

    pub(super) fn heartbeats(&self) -> Iter<'a, Heartbeat> {
        self.observed.heartbeats.iter()
    }

    /// Each acquisition, with what was observed of its lease.
    pub(super) fn leases(&self) -> impl Iterator<Item = (&Acquisition, &LeaseObservations)> {
        self.acquisitions().zip(&self.observed.leases)
    }

    /// The heartbeats of one client, in chronological order.
    pub(super) fn heartbeats_of(&self, client: u32) -> impl Iterator<Item = &Heartbeat> {
        self.heartbeats().filter(move |beat| beat.client == client)
    }

    /// When a process was running. Both times are `Time::MAX` if it never started.
    pub(super) fn lifetime(&self, process: Process) -> Lifetime {
        let known = self.log.processes.iter().find(|lifetime| lifetime.process == process);
        known.copied().unwrap_or(Lifetime { process, started: Time::MAX, ended: Time::MAX })
    }

    /// The processes that had started by this time, including those that have ended since.
    pub(super) fn started_by(&self, at: Time) -> impl Iterator<Item = Process> {
        let started = self.log.processes.iter().filter(move |lifetime| lifetime.started <= at);
        started.map(|lifetime| lifetime.process)
    }

    pub(super) fn has_clock_step_by(&self, at: Time) -> bool {
        self.clock_steps.iter().any(|step| step.at <= at)
    }

    /// Whether a process ran until `to`, and was never frozen, partitioned or delayed in this
    /// interval.
    pub(super) fn is_in_contact(&self, process: Process, from: Time, to: Time) -> bool {
        let client = process.client as usize;
        let Lifetime { started, ended, .. } = self.lifetime(process);
        let from = from.max(started);

        ended >= to
            && !self.observed.disruptions[client].overlaps(from, to)
            && !self.frozen[client].overlaps(from, to)
    }

    /// Whether the sender of this heartbeat stayed in contact until `to`.
    pub(super) fn stays_in_contact(&self, heartbeat: &Heartbeat, to: Time) -> bool {
        self.started_by(heartbeat.at).any(|process| {
            process.client == heartbeat.client && self.is_in_contact(process, heartbeat.at, to)
        })
    }

    /// Whether this interval had no outage and no slot migration.
    pub(super) fn are_servers_stable(&self, from: Time, to: Time) -> bool {
        !self.observed.migrations.overlaps(from, to)
            && self.outages().all(|outage| outage.down > to || outage.back < from)
    }

    /// Whether the servers were stable, and no process can still have been using an old primary or
    /// rejecting the new one.
    pub(super) fn are_servers_settled(&self, from: Time, to: Time) -> bool {
        self.are_servers_stable(from, to)
            && !self.has_old_primary(from.saturating_sub(QUARANTINE_MARGIN), to)
    }

    /// Whether the servers were settled, and no primary rejected writes.
    pub(super) fn are_servers_serving(&self, from: Time, to: Time) -> bool {
        self.are_servers_settled(from, to) && !self.observed.write_rejections.overlaps(from, to)
    }

    /// Whether there was no fault and no quarantine during this interval, or shortly before.
    pub(super) fn is_fault_free(&self, from: Time, to: Time) -> bool {
        let before = from.saturating_sub(RECOVERY_TIME);
        self.clock_steps.is_empty()
            && !self.faults.overlaps(before, to)
            && self.observed.disruptions.iter().all(|disruptions| !disruptions.overlaps(from, to))
            && self.are_servers_serving(before, to)
            && !self.has_quarantine(from.saturating_sub(QUARANTINE_AFTERMATH), to)
    }

    /// Whether nothing disturbed the holder or the servers in this interval.
    pub(super) fn is_undisturbed(&self, index: usize, from: Time, to: Time) -> bool {
        !self.faults.overlaps(from, to)
            && self.is_in_contact(self.log.acquisitions[index].process, from, to)
            && self.are_servers_serving(from, to)
            && !self.has_quarantine(from, to)
    }

    /// Whether an old primary behind one address was running at any time in this interval.
    pub(super) fn has_old_primary(&self, from: Time, to: Time) -> bool {
        let keeps_running = |outage: &Outage| {
            outage.down <= to
                && matches!(outage.kind, OutageKind::Failover { demoted, .. } if demoted >= from)
        };
        self.deployment.setup == Setup::Address && self.outages().any(keeps_running)
    }

    /// The grant that produced an acquisition's guard, or else its last one. On a quorum, the first
    /// vote.
    pub(super) fn grant(&self, index: usize) -> Option<&Grant> {
        let grants = &self.observed.leases[index].grants;
        if self.deployment.setup == Setup::Quorum {
            return grants.first();
        }

        let token = self.log.acquisitions[index].acquired.map(|acquired| acquired.token);
        grants.iter().find(|grant| Some(grant.token) == token).or(grants.last())
    }

    /// When [that grant](Self::grant) was revoked. A request whose grant is revoked in transit may
    /// be granted again.
    pub(super) fn grant_revoked_at(&self, index: usize) -> Option<Time> {
        let lease = &self.observed.leases[index];
        let token = self.grant(index)?.token;
        let is_revoked =
            lease.grants[..lease.revoked_grants].iter().any(|grant| grant.token == token);
        lease.revoked.filter(|_| is_revoked)
    }

    /// The outages up to `until` in which a server may have lost this lease.
    pub(super) fn losses(&self, index: usize, until: Time) -> impl Iterator<Item = &Outage> {
        let grant = self.grant(index);
        let acquisition = &self.log.acquisitions[index];
        let on_any_shard = self.deployment.setup == Setup::Quorum
            || self.observed.key_migrations[acquisition.key]
                .overlaps(acquisition.requested_at, until);

        self.outages().filter(move |loss| {
            let Some(grant) = grant.filter(|grant| on_any_shard || grant.shard == loss.shard)
            else {
                return false;
            };
            let predates_loss = grant.at <= loss.back || loss.leaves_behind(grant.server, grant.at);
            loss.has_lost_data() && loss.down <= until && predates_loss
        })
    }

    /// Whether an old primary behind one address has begun a new epoch, and runs during this
    /// interval. No process can tell it from its successor.
    pub(super) fn has_two_newest_primaries(&self, from: Time, to: Time) -> bool {
        self.deployment.setup == Setup::Address && self.has_restarted_old_primary(from, to)
    }

    /// Whether an old primary has restarted before its demotion, and runs during this interval.
    pub(super) fn has_restarted_old_primary(&self, from: Time, to: Time) -> bool {
        let has_restarted = |outage: &Outage| {
            let OutageKind::Failover { demoted, .. } = outage.kind else { return false };
            let mut starts = self.observed.other_starts.iter();
            demoted >= from && starts.any(|at| (outage.back..demoted.min(to)).contains(at))
        };
        self.outages().any(has_restarted)
    }

    pub(super) fn may_be_revoked(&self, index: usize, until: Time) -> bool {
        let Acquisition { request, requested_at, .. } = self.log.acquisitions[index];
        // The keys of a multi-key request are lost together.
        self.log.revocations.iter().any(|revocation| {
            self.log
                .siblings(request)
                .any(|sibling| revocation.targets(sibling, self.log.acquisitions[sibling].key))
                && revocation.requested_at <= until
                && revocation.responded_at.is_none_or(|at| at >= requested_at)
        })
    }

    /// Whether a process had acquired any lock by this time.
    pub(super) fn has_locked(&self, process: Process, before: Time) -> bool {
        self.acquisitions()
            .filter(|acquisition| acquisition.process == process)
            .filter_map(Acquisition::acquired_at)
            .any(|at| at <= before)
    }

    /// Whether the slot of an acquisition's key has ever migrated by this time.
    pub(super) fn has_key_moved(&self, index: usize, until: Time) -> bool {
        self.observed.key_migrations[self.log.acquisitions[index].key].overlaps(Time::ZERO, until)
    }

    /// Whether any shard was in quarantine at any time in this interval.
    pub(super) fn has_quarantine(&self, from: Time, to: Time) -> bool {
        self.quarantines_during(from, to).next().is_some()
    }

    pub(super) fn quarantines_during(
        &self,
        from: Time,
        to: Time,
    ) -> impl Iterator<Item = &Quarantine> {
        self.quarantines()
            .filter(move |quarantine| quarantine.begins <= to && quarantine.ends >= from)
    }
}
