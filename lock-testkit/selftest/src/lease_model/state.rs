//! The state of the lease model: live leases, last tokens and tombstones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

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
    /// When its minimum hold ends, if it has one and was not released.
    pub holds: Option<Span>,
    /// Whether it was released, and only its minimum hold still blocks the key.
    pub released: bool,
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
            if now < lease.ends.lo {
                continue;
            }

            let mut expired = states.clone();
            for state in &mut expired {
                state.leases.remove(name);
            }

            if now < lease.ends.hi {
                // In the states where it is still live, it must expire after `now`.
                for state in &mut states {
                    if let Some(lease) = state.leases.get_mut(name) {
                        lease.ends.lo = now + 1;
                    }
                }
                states.append(&mut expired);
            } else {
                states = expired;
            }
        }

        states
    }
}
