//! The promises of `docs/guarantees.md`, as predicates on the faults of a run.
//!
//! If a seed violates a promise, fix the backend. If that is impossible, document a new exception
//! before you add it here.

use std::{fmt, ops::AddAssign, time::Duration};

use super::manifests::MAX_PREPUBLISHED_TTL;
use crate::{
    client_log::{Acquisition, Overlap, Process, Time},
    oracle::{facts::Facts, observations::Outage},
    setup::Setup,
};

/// A slot migration is an exception from this long before an outage.
const MIGRATION_WINDOW: Duration = Duration::from_secs(7);

impl Facts<'_> {
    /// No restart, flush or failover gives your lock to another process while your guard is valid,
    /// even if your process is frozen or partitioned. The exception is a holder that neither the
    /// surviving data nor a process that reconnects knows of.
    fn has_default_promise(&self, index: usize, until: Time) -> bool {
        let Acquisition { process, options, .. } = self.log.acquisitions[index];

        // Beyond 60 s, a long lease needs a witness, and a holder that can give it up.
        let has_limit = |loss: &Outage| {
            options.ttl > MAX_PREPUBLISHED_TTL
                && (self.frozen[process.client as usize].overlaps(loss.down, until)
                    || !self.is_known_to_a_witness(index, loss))
        };
        let is_covered = |loss: &Outage| {
            self.is_known(index, loss)
                && !(has_limit(loss) && until > loss.down + MAX_PREPUBLISHED_TTL)
                && !self.has_missed_a_move(index, loss.down)
        };

        self.log.has_locker(process)
            && !self.is_excepted(index, until)
            && self.losses(index, until).all(is_covered)
    }

    /// If your process keeps running and can reach Redis, no restart, flush or failover gives your
    /// lock to another process while your guard is valid.
    pub(super) fn has_first_promise(&self, index: usize, until: Time) -> bool {
        let Acquisition { process, requested_at, .. } = self.log.acquisitions[index];
        // A fault that ends at the very instant of the grant is over.
        let granted =
            self.grant(index).map_or(requested_at, |grant| grant.at) + Duration::from_nanos(1);
        self.log.has_locker(process)
            && !self.is_absent(process, granted, until)
            && !self.is_excepted(index, until)
    }

    /// With `full_quarantine()`, that also holds if your process is frozen or partitioned.
    fn has_second_promise(&self, index: usize, until: Time) -> bool {
        self.deployment.full_quarantine && !self.is_excepted(index, until)
    }

    /// Whether a process was frozen, or could not reach Redis, at any time in this interval.
    fn is_absent(&self, process: Process, from: Time, to: Time) -> bool {
        let client = process.client as usize;
        self.frozen[client].overlaps(from, to)
            || self.observed.unreachable[client].overlaps(from, to)
    }

    /// Whether one of the documented exceptions applies, or the lease may have been revoked.
    pub(super) fn is_excepted(&self, index: usize, until: Time) -> bool {
        let requested_at = self.log.acquisitions[index].requested_at;
        let clock_stepped = self.has_clock_step_by(until);
        let old_primary_serves = self.deployment.setup == Setup::Address
            && self.observed.old_primaries.overlaps(requested_at, until);
        let slot_moves = self.losses(index, until).any(|loss| {
            let recovered = self.end_of_recovery(loss).min(until);
            self.observed.migrations.overlaps(loss.down.saturating_sub(MIGRATION_WINDOW), recovered)
        });

        clock_stepped || old_primary_serves || slot_moves || self.may_be_revoked(index, until)
    }

    /// When the shard first opened an epoch after this loss.
    pub(super) fn end_of_recovery(&self, loss: &Outage) -> Time {
        let mut quarantines =
            self.quarantines().filter(|quarantine| quarantine.shard == loss.shard);
        let first =
            quarantines.find(|quarantine| quarantine.has_opened && quarantine.begins >= loss.back);
        first.map_or(Time::MAX, |quarantine| quarantine.ends)
    }

    pub(super) fn is_promised(&self, index: usize, until: Time) -> bool {
        self.has_first_promise(index, until)
            || self.has_second_promise(index, until)
            || self.has_default_promise(index, until)
    }
}

/// The key of a lease that a promise covers must never be granted, or be free, on an open server.
pub(super) fn is_broken(facts: &Facts<'_>, index: usize) -> Option<Time> {
    let granted = |index| facts.grant(index).map(|grant| grant.at);
    let overlap = facts.log.overlaps.iter().find(|Overlap { at, holders }| {
        // The promise protects every holder except the last to get the key.
        let last = holders.iter().copied().max_by_key(|&holder| granted(holder));
        let mut earlier = holders.iter().copied().filter(|&holder| Some(holder) != last);
        earlier.clone().any(|holder| holder == index)
            && earlier.all(|holder| facts.is_promised(holder, *at))
    });

    let missing = facts.observed.leases[index].missing.first().copied();
    missing.filter(|at| facts.is_promised(index, *at)).or(overlap.map(|overlap| overlap.at))
}

/// How many leases were exposed to data loss, and how many of them each condition covered.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PromiseCoverage {
    leases: usize,
    first_promise: usize,
    second_promise: usize,
    /// The leases under the second promise whose holders were absent with a valid guard.
    absent: usize,
    /// The leases with such a holder that only the default promise covered.
    known: usize,
    assumptions: usize,
    none: usize,
}

impl PromiseCoverage {
    pub(in crate::oracle) fn count(facts: &Facts<'_>) -> Self {
        let mut total = Self::default();
        for (index, (acquisition, lease)) in facts.leases().enumerate() {
            let Some(end) = acquisition.acquired.and(acquisition.end) else { continue };
            let Some(loss) = facts.losses(index, end.at).next() else { continue };

            let first = facts.has_first_promise(index, end.at);
            let second = facts.has_second_promise(index, end.at);
            let default = facts.has_default_promise(index, end.at);
            let assumed = facts.must_survive(index, end.at);
            let last_valid = lease.last_valid;
            let was_absent = last_valid >= loss.down
                && facts.is_absent(acquisition.process, loss.down, last_valid);

            total += Self {
                leases: 1,
                first_promise: first.into(),
                second_promise: second.into(),
                absent: (second && was_absent).into(),
                known: (default && was_absent && !second).into(),
                assumptions: assumed.into(),
                none: (!(first || second || default || assumed)).into(),
            };
        }
        total
    }
}

impl AddAssign for PromiseCoverage {
    fn add_assign(&mut self, other: Self) {
        self.leases += other.leases;
        self.first_promise += other.first_promise;
        self.second_promise += other.second_promise;
        self.absent += other.absent;
        self.known += other.known;
        self.assumptions += other.assumptions;
        self.none += other.none;
    }
}

impl fmt::Display for PromiseCoverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { leases, first_promise, second_promise, absent, known, assumptions, none } = self;
        write!(
            f,
            "{leases} leases met a loss of data; the first promise covered {first_promise}, the \
             second {second_promise} ({absent} with an absent holder), \
             the default promise {known} more with an absent holder, \
             the finer assumptions {assumptions}, and nothing {none}"
        )
    }
}
