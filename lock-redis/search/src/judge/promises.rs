//! The two promises of `docs/guarantees.md`, as predicates on the faults of a run.
//!
//! They are fixed. If a seed breaks one, the backend changes. If it can't, the manual gets a
//! further exception, and only then does this file.

use std::{fmt, ops::AddAssign, time::Duration};

use super::{assumption::Facts, events::Outage};
use crate::{
    book::{Process, Tenure, Time},
    setup::Setup,
};

/// How long before an outage a slot's move counts as shortly before it.
const SHORTLY: Duration = Duration::from_secs(7);

impl Facts<'_> {
    /// If your process keeps running and can reach Redis, no restart, flush or failover gives your
    /// lock to another process while your guard is valid.
    pub(super) fn has_first_promise(&self, number: usize, until: Time) -> bool {
        let Tenure { process, requested_at, .. } = self.pages.tenures[number];
        // A fault that ends at the very instant of the grant is over.
        let granted =
            self.grant(number).map_or(requested_at, |grant| grant.at) + Duration::from_nanos(1);
        self.pages.has_locker(process)
            && !self.is_absent(process, granted, until)
            && !self.is_excepted(number, until)
    }

    /// With `full_quarantine()`, that also holds if your process is frozen or cut off.
    fn has_second_promise(&self, number: usize, until: Time) -> bool {
        self.site.full_quarantine && !self.is_excepted(number, until)
    }

    /// Whether a process was frozen, or could not reach Redis, at any of this time.
    fn is_absent(&self, (client, _): Process, from: Time, to: Time) -> bool {
        self.frozen[client as usize].touch(from, to)
            || self.seen.out_of_reach[client as usize].touch(from, to)
    }

    /// The exceptions of the manual that a run can have. A revocation is no fault.
    pub(super) fn is_excepted(&self, number: usize, until: Time) -> bool {
        let requested_at = self.pages.tenures[number].requested_at;
        let clock_is_set = self.steps.iter().any(|(at, _)| *at <= until);
        let old_primary_serves =
            self.site.setup == Setup::Address && self.seen.old_primaries.touch(requested_at, until);
        let slot_moves = self.losses(number, until).any(|loss| {
            let recovered = self.end_of_recovery(loss).min(until);
            self.seen.migrations.touch(loss.down.saturating_sub(SHORTLY), recovered)
        });
        clock_is_set || old_primary_serves || slot_moves || self.may_be_revoked(number, until)
    }

    /// When the shard has first opened an epoch after this loss.
    fn end_of_recovery(&self, loss: &Outage) -> Time {
        let mut quarantines =
            self.seen.quarantines.iter().filter(|quarantine| quarantine.shard == loss.shard);
        let first =
            quarantines.find(|quarantine| quarantine.has_opened && quarantine.begins >= loss.back);
        first.map_or(Time::MAX, |quarantine| quarantine.ends)
    }

    pub(super) fn is_promised(&self, number: usize, until: Time) -> bool {
        self.has_first_promise(number, until) || self.has_second_promise(number, until)
    }
}

/// When another process got the key of a promised lease, or could have got it.
pub(super) fn is_broken(facts: &Facts<'_>, number: usize) -> Option<Time> {
    let granted = |number| facts.grant(number).map(|grant| grant.at);
    let overlap = facts.pages.overlaps.iter().find(|(at, parties)| {
        // The promise protects all but the last to get the key.
        let last = parties.iter().max_by_key(|it| granted(**it));
        let mut earlier = parties.iter().filter(|it| Some(*it) != last);
        earlier.clone().any(|it| *it == number) && earlier.all(|it| facts.is_promised(*it, *at))
    });
    let missing = facts.seen.stored[number].missing.first().copied();
    missing.filter(|at| facts.is_promised(number, *at)).or(overlap.map(|(at, _)| *at))
}

/// How many leases have met a loss of data, and how many of those had to last.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Covered {
    leases: usize,
    first_promise: usize,
    second_promise: usize,
    /// Those of the second promise whose holders were absent, with a valid guard at the loss.
    absent: usize,
    assumptions: usize,
    none: usize,
}

impl Covered {
    pub(super) fn count(facts: &Facts<'_>) -> Self {
        let mut all = Self::default();
        for (number, tenure) in facts.pages.tenures.iter().enumerate().take(facts.seen.stored.len())
        {
            let Some(end) = tenure.got.and(tenure.end) else { continue };
            if let Some(loss) = facts.losses(number, end.at).next() {
                let first = facts.has_first_promise(number, end.at);
                let second = facts.has_second_promise(number, end.at);
                let assumed = facts.must_last(number, end.at);
                let last_valid = facts.seen.stored[number].last_valid;
                let was_absent = last_valid >= loss.down
                    && facts.is_absent(tenure.process, loss.down, last_valid);
                all += Self {
                    leases: 1,
                    first_promise: first.into(),
                    second_promise: second.into(),
                    absent: (second && was_absent).into(),
                    assumptions: assumed.into(),
                    none: (!(first || second || assumed)).into(),
                };
            }
        }
        all
    }
}

impl AddAssign for Covered {
    fn add_assign(&mut self, other: Self) {
        self.leases += other.leases;
        self.first_promise += other.first_promise;
        self.second_promise += other.second_promise;
        self.absent += other.absent;
        self.assumptions += other.assumptions;
        self.none += other.none;
    }
}

impl fmt::Display for Covered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { leases, first_promise, second_promise, absent, assumptions, none } = self;
        write!(
            f,
            "{leases} leases met a loss of data; the first promise covered {first_promise}, the \
             second {second_promise} ({absent} with an absent holder), \
             the finer assumptions {assumptions}, and nothing {none}"
        )
    }
}
