//! The messages between clients and the server: how requests are classified, and what a reply
//! carries.

use leasehold::{FencingToken, LeaseId, Result, Timestamp, backend::Grant};

use crate::{
    call::{Request, Response},
    harness::sim::plan::Operation,
};

impl Request {
    /// The operation by which fault plans refer to this request.
    pub(in crate::harness::sim) const fn operation(&self) -> Operation {
        match self {
            Self::TryAcquire(_) | Self::Acquire { .. } | Self::Resume(_) => Operation::Acquire,
            Self::Extend(_)
            | Self::ExtendMany { .. }
            | Self::Detach(_)
            | Self::Raise { .. }
            | Self::Downgrade { .. }
            | Self::KeepPermits { .. } => Operation::Renewal,
            Self::Release { .. } => Operation::Release,
            Self::Inspect(_) | Self::Summary(_) | Self::List(_) => Operation::Inspect,
            Self::Revoke(_) | Self::RevokeLease { .. } => Operation::Revoke,
        }
    }

    /// Whether the request may change the server's data.
    pub(in crate::harness::sim) const fn writes(&self) -> bool {
        !matches!(self, Self::Inspect(_) | Self::Summary(_) | Self::List(_))
    }

    pub(in crate::harness::sim) const fn waits(&self) -> bool {
        matches!(self, Self::Acquire { .. })
    }

    /// Whether this is the wait of a locker, which continues through an outage.
    pub(in crate::harness::sim) const fn is_lockers_wait(&self) -> bool {
        matches!(self, Self::Acquire { request, .. } if request.has_single_use_id())
    }

    /// The lease that its client no longer holds once it has sent this.
    pub(in crate::harness::sim) const fn released_lease(&self) -> Option<LeaseId> {
        match self {
            Self::Release { id, .. } => Some(*id),
            Self::Detach(lease) => Some(lease.id),
            _ => None,
        }
    }
}

/// A response, with what the client needs to convert a grant's start time to its own clock.
#[derive(Debug)]
pub(in crate::harness::sim) struct Reply {
    pub(in crate::harness::sim) response: Result<Response>,
    /// When the request reached the server, on the server's clock.
    pub(in crate::harness::sim) received_at: Timestamp,
    /// If an acquire was denied, the clients that held its keys. Used in reports.
    pub(in crate::harness::sim) holders: Vec<u32>,
    /// Whether it answers the release of an id whose grant was never seen. Used in reports.
    pub(in crate::harness::sim) has_no_known_grant: bool,
}

impl Reply {
    pub(in crate::harness::sim) const fn new(
        response: Result<Response>,
        received_at: Timestamp,
    ) -> Self {
        Self { response, received_at, holders: Vec::new(), has_no_known_grant: false }
    }

    pub(in crate::harness::sim) const fn grant(&self) -> Option<&Grant> {
        match &self.response {
            Ok(response) => response.grant(),
            Err(_) => None,
        }
    }

    pub(in crate::harness::sim) fn token(&self) -> Option<FencingToken> {
        self.grant().map(|grant| grant.token)
    }
}
