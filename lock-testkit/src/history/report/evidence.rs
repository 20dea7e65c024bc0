//! Counts what a run exercised, to detect runs that could not have failed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::AddAssign;
use std::sync::Arc;

use crate::history::{Call, EventKind, History, Mode, Outcome};

/// Counts of what a history exercised.
///
/// A history without contention or expiry passes on almost any backend. Use
/// [`is_vacuous`](Self::is_vacuous) to detect that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// The total number of operations.
    pub operations: usize,
    /// Acquires that were granted.
    pub granted: usize,
    /// Acquires that found the key contended, or timed out.
    pub refused: usize,
    /// Leases that were observed to have expired.
    pub expired: usize,
    /// Successful renewals.
    pub extended: usize,
    /// Successful releases.
    pub released: usize,
    /// Calls that returned `lost` or `not_held`.
    pub gone: usize,
    /// Operations whose effect is unknown.
    pub unknown: usize,
    /// The largest number of operations in flight at once.
    pub overlap: usize,
}

impl AddAssign for Evidence {
    fn add_assign(&mut self, other: Self) {
        self.operations += other.operations;
        self.granted += other.granted;
        self.refused += other.refused;
        self.expired += other.expired;
        self.extended += other.extended;
        self.released += other.released;
        self.gone += other.gone;
        self.unknown += other.unknown;
        self.overlap = self.overlap.max(other.overlap);
    }
}

impl Evidence {
    /// Counts what happened in a history.
    #[must_use]
    pub fn of(history: &History) -> Self {
        let mut evidence = Self { operations: history.len(), ..Self::default() };
        for op in history.operations() {
            evidence.unknown += usize::from(op.is_unknown());
            match op.outcome() {
                Some(Outcome::Granted { .. }) => evidence.granted += 1,
                Some(Outcome::Held { .. } | Outcome::TimedOut | Outcome::Quarantined) => {
                    evidence.refused += 1;
                }
                Some(Outcome::Extended) => evidence.extended += 1,
                Some(Outcome::Released) => evidence.released += 1,
                Some(Outcome::Lost | Outcome::NotHeld) => evidence.gone += 1,
                _ => {}
            }
        }

        evidence.expired = count_expired(history);
        evidence.overlap = max_concurrency(history);
        evidence
    }

    /// Returns `true` if the run proves little, because it had no grant, no contention or no
    /// expiry.
    #[must_use]
    pub fn is_vacuous(&self) -> bool {
        !self.gaps().is_empty()
    }

    /// Returns the reasons why the run is [vacuous](Self::is_vacuous), if any.
    #[must_use]
    pub fn gaps(&self) -> Vec<&'static str> {
        let gaps = [
            (self.granted == 0, "nothing was granted"),
            (self.refused == 0, "nobody was ever refused"),
            (self.expired == 0, "nothing was seen to expire"),
        ];
        gaps.into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, description)| description)
            .collect()
    }
}

/// A lease that was granted on a key.
struct Grant<'a> {
    lease: &'a Arc<str>,
    mode: Mode,
}

/// Counts the leases that ended without being released or revoked.
///
/// A lease has ended if a call on it returned `lost` or `not_held`, or if the key's next token went
/// to a conflicting lease.
fn count_expired(history: &History) -> usize {
    let mut given_up: BTreeSet<&Arc<str>> = BTreeSet::new();
    let mut revoked: BTreeSet<&Arc<str>> = BTreeSet::new();
    let mut grants: BTreeMap<&Arc<str>, BTreeMap<u64, Grant<'_>>> = BTreeMap::new();
    let mut gone: BTreeSet<&Arc<str>> = BTreeSet::new();

    for op in history.operations() {
        match (&op.call, op.outcome()) {
            (Call::Release { lease, .. }, outcome) if outcome != Some(&Outcome::NotHeld) => {
                given_up.insert(lease);
            }
            // After a downgrade, another reader can be granted while the lease is still live.
            (Call::Downgrade { lease, .. }, outcome) if outcome != Some(&Outcome::Lost) => {
                given_up.insert(lease);
            }
            (Call::Revoke { key } | Call::RevokeLease { key, .. }, _) => {
                revoked.insert(key);
            }
            (call, Some(Outcome::Granted { token, .. })) => {
                let Some(request) = call.request() else {
                    continue;
                };
                for key in &request.keys {
                    let grant = Grant { lease: &request.lease, mode: request.mode };
                    grants.entry(key).or_default().insert(*token, grant);
                }
            }
            (call, Some(Outcome::Lost | Outcome::NotHeld)) => gone.extend(call.lease()),
            _ => {}
        }
    }

    let mut expired: BTreeSet<&Arc<str>> = BTreeSet::new();
    for (key, grants) in &grants {
        if revoked.contains(key) {
            continue;
        }

        for (grant, next) in grants.values().zip(grants.values().skip(1)) {
            if grant.mode == Mode::Exclusive || next.mode == Mode::Exclusive {
                expired.insert(grant.lease);
            }
        }

        let leases = grants.values().map(|grant| grant.lease);
        expired.extend(leases.filter(|lease| gone.contains(lease)));
    }

    expired.difference(&given_up).count()
}

/// Returns the largest number of calls in flight at once.
fn max_concurrency(history: &History) -> usize {
    let mut open = 0_usize;
    let mut max_open = 0;

    for event in history.ordered_events() {
        match event.kind {
            EventKind::Invoked => open += 1,
            EventKind::Returned(_) => open -= 1,
            EventKind::Enqueued | EventKind::Settled => {}
        }
        max_open = max_open.max(open);
    }

    max_open
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} operations, {} granted, {} contended, {} expired, {} extended, {} released, {} lost or not held, {} with an unknown outcome, at most {} concurrent",
            self.operations,
            self.granted,
            self.refused,
            self.expired,
            self.extended,
            self.released,
            self.gone,
            self.unknown,
            self.overlap
        )
    }
}
