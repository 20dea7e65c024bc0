//! How much a run has tried. A run that could not have failed proves nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::AddAssign;
use std::sync::Arc;

use crate::history::{Call, History, Kind, Mode, Outcome};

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
        evidence.expired = expired(history);
        evidence.overlap = overlap(history);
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
        gaps.into_iter().filter(|(gap, _)| *gap).map(|(_, words)| words).collect()
    }
}

/// The leases of a key, by token.
type Granted<'a> = BTreeMap<u64, (&'a Arc<str>, Mode)>;

/// Counts the leases that nobody gave back and that were found gone: an answer was "lost" or "not
/// held", or another lease was granted that could not live beside them.
fn expired(history: &History) -> usize {
    let mut ended: BTreeSet<&Arc<str>> = BTreeSet::new();
    let mut revoked: BTreeSet<&Arc<str>> = BTreeSet::new();
    let mut grants: BTreeMap<&Arc<str>, Granted<'_>> = BTreeMap::new();
    let mut gone: BTreeSet<&Arc<str>> = BTreeSet::new();
    for op in history.operations() {
        match (&op.call, op.outcome()) {
            (Call::Release { lease, .. }, outcome) if outcome != Some(&Outcome::NotHeld) => {
                ended.insert(lease);
            }
            // After a downgrade, another reader can be granted beside the lease, which need not
            // have expired.
            (Call::Downgrade { lease, .. }, outcome) if outcome != Some(&Outcome::Lost) => {
                ended.insert(lease);
            }
            (Call::Revoke { key }, _) => {
                revoked.insert(key);
            }
            (call, Some(Outcome::Granted { token, .. })) => {
                let Some(request) = call.request() else {
                    continue;
                };
                for key in &request.keys {
                    grants.entry(key).or_default().insert(*token, (&request.lease, request.mode));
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
        let followed = grants.values().zip(grants.values().skip(1));
        let alone = |(one, next): &(&(_, Mode), &(_, Mode))| {
            one.1 == Mode::Exclusive || next.1 == Mode::Exclusive
        };
        expired.extend(followed.filter(alone).map(|(one, _)| one.0));
        expired
            .extend(grants.values().map(|(lease, _)| *lease).filter(|lease| gone.contains(lease)));
    }
    expired.difference(&ended).count()
}

fn overlap(history: &History) -> usize {
    let (mut open, mut most) = (0_usize, 0);
    for event in history.in_order() {
        match event.kind {
            Kind::Invoked => open += 1,
            Kind::Returned(_) => open -= 1,
            Kind::Enqueued | Kind::Settled => {}
        }
        most = most.max(open);
    }
    most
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
