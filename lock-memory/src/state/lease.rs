//! A lease, and the claim that it was granted for.

use std::time::Duration;

use leasehold::{
    FencingToken, Holder, LeaseId, Limit, Mode, Timestamp, Ttl,
    backend::{AcquireRequest, Grant},
};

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

    pub(super) fn is_named(&self) -> bool {
        self.holder != Holder::anonymous()
    }

    pub(super) fn finite_limit(&self) -> Option<Limit> {
        finite_limit(self.mode)
    }
}

/// The limit of a mode that has one.
pub(super) fn finite_limit(mode: Mode) -> Option<Limit> {
    match mode {
        Mode::Exclusive => None,
        Mode::Shared { limit } => limit.get().and(Some(limit)),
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
        #[cfg(test)]
        super::steps::count();
        now < self.ends_at
    }

    /// Makes the lease expire no earlier than `ttl` from now.
    pub(super) fn extend(&mut self, now: Timestamp, ttl: Ttl) {
        self.expires_at = self.expires_at.max(now + ttl.get());
        self.ends_at = self.ends_at.max(self.expires_at);
    }

    /// Makes the lease expire now, which leaves the rest of its minimum hold.
    pub(super) fn expire(&mut self, now: Timestamp) {
        self.expires_at = now;
        self.ends_at = now.max(self.hold_ends_at());
    }

    /// Releases the lease, which leaves the rest of its minimum hold if a caller has received it.
    pub(super) fn release(&mut self, now: Timestamp) {
        self.released = true;
        self.ends_at = if self.is_undelivered { now } else { now.max(self.hold_ends_at()) };
    }

    fn hold_ends_at(&self) -> Timestamp {
        self.granted_at + self.claim.min_hold.unwrap_or_default()
    }

    /// What its holder was granted.
    pub(super) fn grant(&self) -> Grant {
        Grant { token: self.token, ttl: self.claim.ttl, since: self.granted_at }
    }
}
