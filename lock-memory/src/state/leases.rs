//! The leases of a key.

use leasehold::{LeaseId, Limit, Mode, Timestamp};

use super::{lease::Lease, shared_leases::SharedLeases};

/// The leases of a key in grant order, which is token order.
///
/// Expired leases may still be there: reading methods take `now` and skip them, and operations that
/// change the key [`purge`](Self::purge) them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Leases {
    #[default]
    Empty,
    /// Most keys have one lease at a time, which needs no allocation and no index.
    One(Lease),
    /// From the second simultaneous lease, until the last has ended.
    Shared(Box<SharedLeases>),
}

impl Leases {
    pub(super) fn live(&self, now: Timestamp) -> impl Iterator<Item = &Lease> {
        let shared = self.shared().into_iter().flat_map(SharedLeases::all);
        self.one().into_iter().chain(shared).filter(move |lease| lease.is_live(now))
    }

    /// The live leases whose holder is not anonymous.
    pub(super) fn named(&self, now: Timestamp) -> impl Iterator<Item = &Lease> {
        let one = self.one().filter(|lease| lease.claim.is_named());
        let shared = self.shared().into_iter().flat_map(SharedLeases::named);
        one.into_iter().chain(shared).filter(move |lease| lease.is_live(now))
    }

    pub(super) fn find(&self, now: Timestamp, id: LeaseId) -> Option<&Lease> {
        let lease = match self {
            Self::Empty => None,
            Self::One(lease) => Some(lease).filter(|lease| lease.claim.id == id),
            Self::Shared(leases) => leases.get(id),
        };
        lease.filter(|lease| lease.is_live(now))
    }

    /// The lease of this id, if it has a holder.
    pub(super) fn find_held(&self, now: Timestamp, id: LeaseId) -> Option<&Lease> {
        self.find(now, id).filter(|lease| lease.is_held(now))
    }

    /// Like [`find_held`](Self::find_held), but includes a lease that has expired during its
    /// minimum hold.
    pub(super) fn find_unreleased(&self, now: Timestamp, id: LeaseId) -> Option<&Lease> {
        self.find(now, id).filter(|lease| !lease.released)
    }

    /// The live exclusive lease, which is always the only one.
    pub(super) fn exclusive(&self, now: Timestamp) -> Option<&Lease> {
        self.one().filter(|lease| lease.is_live(now) && lease.claim.mode.is_exclusive())
    }

    /// The total permits of the live shared leases.
    pub(super) fn permits(&self, now: Timestamp) -> u64 {
        match self {
            Self::One(lease) if lease.is_live(now) && !lease.claim.mode.is_exclusive() => {
                lease.claim.permits.into()
            }
            Self::Empty | Self::One(_) => 0,
            Self::Shared(leases) => leases.permits(now),
        }
    }

    /// The limit of the live leases that have one. They all have the same.
    pub(super) fn limit(&self, now: Timestamp) -> Option<Limit> {
        let lease = match self {
            Self::Empty => None,
            Self::One(lease) => Some(lease).filter(|lease| lease.is_live(now)),
            Self::Shared(leases) => leases.limited().find(|lease| lease.is_live(now)),
        };
        lease?.claim.finite_limit()
    }

    /// Whether a new lease with this mode and so many permits fits beside the live ones.
    #[inline]
    pub(super) fn admits(&self, now: Timestamp, mode: Mode, permits: u32) -> bool {
        let Mode::Shared { limit } = mode else {
            return self.latest_end().is_none_or(|end| end <= now);
        };

        let total = self.permits(now) + u64::from(permits);
        self.exclusive(now).is_none()
            && limit.allows(total)
            && self.limit(now).is_none_or(|limit| limit.allows(total))
    }

    /// When the first of the live leases ends.
    pub(super) fn next_end(&self, now: Timestamp) -> Option<Timestamp> {
        match self {
            Self::Empty => None,
            Self::One(lease) => lease.is_live(now).then_some(lease.ends_at),
            Self::Shared(leases) => leases.next_end(now),
        }
    }

    pub(super) fn latest_end(&self) -> Option<Timestamp> {
        match self {
            Self::Empty => None,
            Self::One(lease) => Some(lease.ends_at),
            Self::Shared(leases) => leases.latest_end(),
        }
    }

    /// Adds a lease that the others [admit](Self::admits). They must have been purged.
    #[inline]
    pub(super) fn push(&mut self, lease: Lease) {
        match self {
            Self::Empty => *self = Self::One(lease),
            Self::One(first) => *self = Self::Shared(SharedLeases::of(first, lease)),
            Self::Shared(leases) => leases.push(lease),
        }
    }

    /// Changes the lease of this id, if there is one.
    pub(super) fn update(&mut self, id: LeaseId, change: impl FnOnce(&mut Lease)) {
        match self {
            Self::One(lease) if lease.claim.id == id => change(lease),
            Self::Empty | Self::One(_) => {}
            Self::Shared(leases) => leases.update(id, change),
        }
    }

    /// Ends the lease of this id at once, whatever its minimum hold.
    pub(super) fn remove(&mut self, now: Timestamp, id: LeaseId) {
        self.update(id, |lease| lease.ends_at = now);
        self.purge(now);
    }

    #[inline]
    pub(super) fn purge(&mut self, now: Timestamp) {
        if self.latest_end().is_some_and(|end| end <= now) {
            *self = Self::Empty;
        } else if let Self::Shared(leases) = self {
            leases.purge(now);
        }
    }

    fn one(&self) -> Option<&Lease> {
        if let Self::One(lease) = self { Some(lease) } else { None }
    }

    fn shared(&self) -> Option<&SharedLeases> {
        if let Self::Shared(leases) = self { Some(leases) } else { None }
    }
}
