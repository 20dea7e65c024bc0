//! The messages between clients and the server: how requests are classified, and what a reply
//! carries.

use leasehold::{FencingToken, LeaseId, Result, Timestamp, backend::Grant};

use super::plan::Operation;
use crate::call::{Request, Response};

impl Request {
    /// The operation by which fault plans refer to this request.
    pub(super) const fn operation(&self) -> Operation {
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
            Self::Revoke(_) => Operation::Revoke,
        }
    }

    /// Whether the request may change the server's data.
    pub(super) const fn writes(&self) -> bool {
        !matches!(self, Self::Inspect(_) | Self::Summary(_) | Self::List(_))
    }

    pub(super) const fn waits(&self) -> bool {
        matches!(self, Self::Acquire { .. })
    }

    /// The lease that its client no longer holds once it has sent this.
    pub(super) const fn released_lease(&self) -> Option<LeaseId> {
        match self {
            Self::Release { id, .. } => Some(*id),
            Self::Detach(lease) => Some(lease.id),
            _ => None,
        }
    }
}

/// A response, with what the client needs to convert a grant's start time to its own clock.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) response: Result<Response>,
    /// When the request reached the server, on the server's clock.
    pub(super) received_at: Timestamp,
    /// If an acquire was denied, the clients that held its keys. Used in reports.
    pub(super) holders: Vec<u32>,
}

impl Reply {
    pub(super) const fn grant(&self) -> Option<&Grant> {
        match &self.response {
            Ok(response) => response.grant(),
            Err(_) => None,
        }
    }

    pub(super) fn token(&self) -> Option<FencingToken> {
        self.grant().map(|grant| grant.token)
    }
}
