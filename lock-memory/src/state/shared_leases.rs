//! The leases that share a key, with indexes so that no operation on one of them visits the others.

use std::collections::{BTreeMap, BTreeSet};

use leasehold::{LeaseId, Timestamp};

use super::lease::Lease;

/// Shared leases by their position in grant order, including expired ones until they are purged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SharedLeases {
    leases: BTreeMap<u64, Lease>,
    next_position: u64,
    positions: BTreeMap<LeaseId, u64>,
    by_end: BTreeSet<(Timestamp, u64)>,
    /// The leases whose holder is not anonymous.
    named: BTreeSet<u64>,
    /// The leases of a semaphore, as opposed to read locks.
    limited: BTreeSet<u64>,
    permits: u64,
}

// The methods that `Leases` calls for each grant and release are not inlined, because that would
// slow down a key with one lease.
impl SharedLeases {
    #[inline(never)]
    pub(super) fn of(first: &Lease, second: Lease) -> Box<Self> {
        let mut leases = Box::<Self>::default();
        leases.push(first.clone());
        leases.push(second);
        leases
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Lease> {
        self.leases.values()
    }

    pub(super) fn named(&self) -> impl Iterator<Item = &Lease> {
        self.named.iter().map(|position| &self.leases[position])
    }

    pub(super) fn limited(&self) -> impl Iterator<Item = &Lease> {
        self.limited.iter().map(|position| &self.leases[position])
    }

    #[inline(never)]
    pub(super) fn get(&self, id: LeaseId) -> Option<&Lease> {
        self.positions.get(&id).map(|position| &self.leases[position])
    }

    /// The total permits of the live leases.
    pub(super) fn permits(&self, now: Timestamp) -> u64 {
        let ended = self.by_end.range(..=(now, u64::MAX));
        let ended = ended.map(|(_, position)| u64::from(self.leases[position].claim.permits));
        self.permits - ended.sum::<u64>()
    }

    /// When the first of the live leases ends.
    pub(super) fn next_end(&self, now: Timestamp) -> Option<Timestamp> {
        self.by_end.range((now, u64::MAX)..).next().map(|&(end, _)| end)
    }

    #[inline(never)]
    pub(super) fn latest_end(&self) -> Option<Timestamp> {
        self.by_end.last().map(|&(end, _)| end)
    }

    pub(super) fn push(&mut self, lease: Lease) {
        self.insert(self.next_position, lease);
        self.next_position += 1;
    }

    #[inline(never)]
    pub(super) fn update(&mut self, id: LeaseId, change: impl FnOnce(&mut Lease)) {
        if let Some(&position) = self.positions.get(&id)
            && let Some(mut lease) = self.take(position)
        {
            change(&mut lease);
            self.insert(position, lease);
        }
    }

    #[inline(never)]
    pub(super) fn purge(&mut self, now: Timestamp) {
        while let Some(&(end, position)) = self.by_end.first()
            && end <= now
        {
            self.take(position);
        }
    }

    fn insert(&mut self, position: u64, lease: Lease) {
        self.positions.insert(lease.claim.id, position);
        self.by_end.insert((lease.ends_at, position));
        if lease.claim.is_named() {
            self.named.insert(position);
        }
        if lease.claim.finite_limit().is_some() {
            self.limited.insert(position);
        }
        self.permits += u64::from(lease.claim.permits);
        self.leases.insert(position, lease);
    }

    fn take(&mut self, position: u64) -> Option<Lease> {
        let lease = self.leases.remove(&position)?;
        self.positions.remove(&lease.claim.id);
        self.by_end.remove(&(lease.ends_at, position));
        self.named.remove(&position);
        self.limited.remove(&position);
        self.permits -= u64::from(lease.claim.permits);
        Some(lease)
    }
}
