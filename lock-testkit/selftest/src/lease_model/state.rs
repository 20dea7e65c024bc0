//! The state of the lease model: live leases, last tokens and tombstones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::expiry::intersection;
use leasehold_testkit::history::Span;
use leasehold_testkit::history::{LeaseRequest, Mode};

/// A lease that was live after the last operation. It may have expired since.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LiveLease {
    /// Its fencing token, or `None` if no response contains it.
    pub token: Option<u64>,
    /// Its mode.
    pub mode: Mode,
    /// How many permits it takes.
    pub permits: u32,
    /// Its earliest and latest expiry, on the recorder's clock.
    pub ends: Span,
    /// When its minimum hold ends, if it has one and is held.
    pub holds: Option<Span>,
    /// Whether it was released or has expired, and only its minimum hold still blocks the key.
    pub released: bool,
    /// Whether it has a minimum hold, and no response has returned its grant so far. Once such a
    /// lease has expired, its client may abandon the hold at any time.
    pub is_undelivered: bool,
}

impl LiveLease {
    /// Returns what can be left of the lease if it is released or expires at `now`: its minimum
    /// hold, or nothing.
    pub(super) fn remains(&self, now: i64) -> Vec<Option<Self>> {
        let running = self.holds.and_then(|holds| intersection(holds, after(now)));
        let hold = running.map(|ends| Self { ends, holds: None, released: true, ..self.clone() });
        let may_be_over = self.holds.is_none_or(|holds| holds.lo <= now);
        hold.map(Some).into_iter().chain(may_be_over.then_some(None)).collect()
    }

    /// Returns what can have become of the lease by `now`.
    fn at(&self, now: i64) -> Vec<Option<Self>> {
        let live = intersection(self.ends, after(now)).map(|ends| Self { ends, ..self.clone() });
        let mut cases = if self.ends.lo <= now { self.remains(now) } else { Vec::new() };
        cases.extend(live.map(Some));

        let may_be_abandoned =
            cases.iter().flatten().any(|lease| lease.released && lease.is_undelivered);
        if may_be_abandoned && !cases.contains(&None) {
            cases.push(None);
        }
        cases
    }
}

const fn after(now: i64) -> Span {
    Span { lo: now + 1, hi: i64::MAX }
}

/// The state of all keys between two operations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LockState {
    /// Live leases by key and name.
    pub leases: BTreeMap<(Arc<str>, Arc<str>), LiveLease>,
    /// The greatest token granted on each key; a key without grants is absent.
    pub last_token: BTreeMap<Arc<str>, u64>,
    /// The tombstones: leases that were released or abandoned, by key and name.
    pub dead: BTreeSet<(Arc<str>, Arc<str>)>,
}

impl LockState {
    /// Returns the leases on a key, with their names.
    pub fn on<'a>(&'a self, key: &'a str) -> impl Iterator<Item = (&'a Arc<str>, &'a LiveLease)> {
        self.leases
            .iter()
            .filter(move |((lease_key, _), _)| &**lease_key == key)
            .map(|((_, name), lease)| (name, lease))
    }

    /// Returns a lease on a key, unless it was released.
    #[must_use]
    pub fn held(&self, key: &Arc<str>, lease: &Arc<str>) -> Option<&LiveLease> {
        self.leases.get(&(Arc::clone(key), Arc::clone(lease))).filter(|lease| !lease.released)
    }

    /// Like [`held`](Self::held), but includes a lease that has expired during its minimum hold,
    /// which a retry gets back.
    #[must_use]
    pub fn renewable(&self, key: &Arc<str>, lease: &Arc<str>) -> Option<&LiveLease> {
        let name = (Arc::clone(key), Arc::clone(lease));
        self.leases.get(&name).filter(|lease| !lease.released || !self.dead.contains(&name))
    }

    /// Whether the request's id has a tombstone on any of its keys.
    #[must_use]
    pub fn is_dead(&self, request: &LeaseRequest) -> bool {
        let name = |key: &Arc<str>| (Arc::clone(key), Arc::clone(&request.lease));
        request.keys.iter().any(|key| self.dead.contains(&name(key)))
    }

    /// Whether a request can share `key` with the other leases on it.
    #[must_use]
    pub fn compatible(&self, key: &str, request: &LeaseRequest) -> bool {
        let Mode::Shared { limit } = request.mode else {
            return self.on(key).all(|(name, _)| *name == request.lease);
        };

        // All leases must be shared, and those with a limit must agree on it.
        let mut common_limit = limit;
        let mut permits_in_use = u64::from(request.permits);
        for (name, lease) in self.on(key) {
            if *name == request.lease {
                continue;
            }
            let Mode::Shared { limit } = lease.mode else {
                return false;
            };
            permits_in_use += u64::from(lease.permits);
            common_limit = match (common_limit, limit) {
                (Some(one), Some(other)) if one != other => return false,
                (one, other) => one.or(other),
            };
        }

        common_limit.is_none_or(|limit| permits_in_use <= u64::from(limit))
    }

    /// Returns every state that is possible at `now`. A lease that may or may not have expired by
    /// then yields a state for each case.
    #[must_use]
    pub fn at(&self, now: i64) -> Vec<Self> {
        let mut states = vec![self.clone()];
        for (name, lease) in &self.leases {
            let cases = lease.at(now);
            states = states.iter().flat_map(|state| state.with_each(name, &cases)).collect();
        }

        states
    }

    /// Returns a state for each case of a lease, in which `None` removes it.
    pub(super) fn with_each(
        &self,
        name: &(Arc<str>, Arc<str>),
        cases: &[Option<LiveLease>],
    ) -> Vec<Self> {
        let with = |case: &Option<LiveLease>| {
            let mut state = self.clone();
            state.leases.remove(name);
            state.leases.extend(case.clone().map(|lease| (name.clone(), lease)));
            state
        };
        cases.iter().map(with).collect()
    }
}
