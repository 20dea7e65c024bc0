//! The live leases of a key.

use std::time::Duration;

use leasehold::{
    FencingToken, Holder, LeaseId, Mode, Timestamp, Ttl,
    backend::{AcquireRequest, Grant},
};
use smallvec::SmallVec;

/// What a request asks of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) id: LeaseId,
    pub(super) mode: Mode,
    pub(super) permits: u32,
    pub(super) ttl: Ttl,
    pub(super) min_hold: Option<Duration>,
    pub(super) holder: Holder,
}

impl Claim {
    pub(super) fn of(request: &AcquireRequest) -> Self {
        Self {
            id: request.id(),
            mode: request.mode(),
            permits: request.permits(),
            ttl: request.ttl(),
            min_hold: request.min_hold(),
            holder: request.holder().clone(),
        }
    }

    /// Whether the request repeats this claim: mode, limit and permits must be the same. Nothing
    /// else is compared.
    pub(super) fn same_terms(&self, request: &AcquireRequest) -> bool {
        self.mode == request.mode() && self.permits == request.permits()
    }

    pub(super) fn finite_limit(&self) -> Option<u32> {
        finite_limit(self.mode)
    }
}

/// The limit of a mode that has one.
pub(super) fn finite_limit(mode: Mode) -> Option<u32> {
    match mode {
        Mode::Exclusive => None,
        Mode::Shared { limit } => limit.get(),
    }
}

/// A lease, which blocks its key in `[granted_at, ends_at)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) claim: Claim,
    pub(super) token: FencingToken,
    pub(super) granted_at: Timestamp,
    /// Until when it has a holder, unless it is released.
    pub(super) expires_at: Timestamp,
    /// The end of its minimum hold, or its expiry if that is later and it was not released.
    pub(super) ends_at: Timestamp,
    pub(super) released: bool,
    /// Whether the response with its latest grant was lost.
    pub(super) is_undelivered: bool,
}

impl Lease {
    pub(super) fn new(now: Timestamp, claim: Claim, token: FencingToken) -> Self {
        let expires_at = now + claim.ttl.get();
        let ends_at = claim.min_hold.map_or(expires_at, |hold| expires_at.max(now + hold));
        Self {
            claim,
            token,
            granted_at: now,
            expires_at,
            ends_at,
            released: false,
            is_undelivered: false,
        }
    }

    /// Whether it has a holder, rather than only its minimum hold.
    pub(super) fn is_held(&self, now: Timestamp) -> bool {
        !self.released && now < self.expires_at
    }

    pub(super) fn is_live(&self, now: Timestamp) -> bool {
        now < self.ends_at
    }

    /// Makes the lease expire no earlier than `ttl` from now.
    pub(super) fn extend(&mut self, now: Timestamp, ttl: Ttl) {
        self.expires_at = self.expires_at.max(now + ttl.get());
        self.ends_at = self.ends_at.max(self.expires_at);
    }

    /// What its holder was granted.
    pub(super) fn grant(&self) -> Grant {
        Grant { token: self.token, ttl: self.claim.ttl, since: self.granted_at }
    }
}

/// The leases of a key in grant order, which is token order.
///
/// Most keys have one lease at a time, which needs no allocation. Expired leases may still be
/// there: reading methods take `now` and skip them, and operations that change the key
/// [`purge`](Self::purge) them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Leases(SmallVec<Lease, 1>);

impl Leases {
    pub(super) fn live(&self, now: Timestamp) -> impl Iterator<Item = &Lease> {
        self.0.iter().filter(move |lease| lease.is_live(now))
    }

    pub(super) fn find(&self, now: Timestamp, id: LeaseId) -> Option<&Lease> {
        self.live(now).find(|lease| lease.claim.id == id)
    }

    /// The lease of this id, to be changed, if it has a holder.
    pub(super) fn find_held(&mut self, now: Timestamp, id: LeaseId) -> Option<&mut Lease> {
        self.0.iter_mut().find(|lease| lease.claim.id == id && lease.is_held(now))
    }

    /// Like [`find_held`](Self::find_held), but includes a lease that has expired during its
    /// minimum hold.
    pub(super) fn find_unreleased(&mut self, now: Timestamp, id: LeaseId) -> Option<&mut Lease> {
        self.0
            .iter_mut()
            .find(|lease| lease.claim.id == id && lease.is_live(now) && !lease.released)
    }

    /// Whether a new lease with this mode and so many permits fits beside the live ones.
    pub(super) fn admits(&self, now: Timestamp, mode: Mode, permits: u32) -> bool {
        let mut total = u64::from(permits);
        for lease in self.live(now) {
            if mode.is_exclusive() || lease.claim.mode.is_exclusive() {
                return false;
            }
            total += u64::from(lease.claim.permits);
        }

        let allowed = |mode: Mode| match mode {
            Mode::Exclusive => true,
            Mode::Shared { limit } => limit.allows(total),
        };
        allowed(mode) && self.live(now).all(|lease| allowed(lease.claim.mode))
    }

    pub(super) fn purge(&mut self, now: Timestamp) {
        if !self.0.iter().all(|lease| lease.is_live(now)) {
            self.0.retain(|lease| lease.is_live(now));
        }
    }

    pub(super) fn push(&mut self, lease: Lease) {
        self.0.push(lease);
    }

    pub(super) fn remove(&mut self, id: LeaseId) {
        self.0.retain(|lease| lease.claim.id != id);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn earliest_end(&self) -> Option<Timestamp> {
        self.0.iter().map(|lease| lease.ends_at).min()
    }

    pub(super) fn latest_end(&self) -> Option<Timestamp> {
        self.0.iter().map(|lease| lease.ends_at).max()
    }
}
