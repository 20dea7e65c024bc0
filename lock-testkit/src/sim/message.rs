//! What travels between a client and the server.

use leasehold::{
    Acquire, AcquireRequest, FencingToken, Grant, LockKey, Result, Timestamp, TryAcquire,
};

use super::plan::Operation;
use crate::call::{Request, Response};

impl Request {
    pub(super) const fn operation(&self) -> Operation {
        match self {
            Self::TryAcquire(_) | Self::Acquire { .. } => Operation::Acquire,
            Self::Extend(_)
            | Self::ExtendMany { .. }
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

    /// The request, if the call asks for a lease.
    pub(super) const fn acquire_request(&self) -> Option<&AcquireRequest> {
        match self {
            Self::TryAcquire(request) | Self::Acquire { request, .. } => Some(request),
            _ => None,
        }
    }

    pub(super) fn keys(&self) -> Vec<&LockKey> {
        match self {
            Self::TryAcquire(request) | Self::Acquire { request, .. } => {
                request.keys().iter().collect()
            }
            Self::ExtendMany { leases, .. } => leases.iter().map(|lease| &lease.key).collect(),
            Self::Extend(lease) => vec![&lease.key],
            Self::Downgrade { key, .. }
            | Self::KeepPermits { key, .. }
            | Self::Release { key, .. }
            | Self::Inspect(key)
            | Self::Summary(key)
            | Self::Revoke(key) => vec![key],
            Self::List(_) => Vec::new(),
        }
    }
}

/// A reply to a client, with what the client needs to date a grant on its own clock.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) answer: Result<Response>,
    /// When the request reached the server, on the server's clock.
    pub(super) came: Timestamp,
}

impl Reply {
    pub(super) const fn grant(&self) -> Option<&Grant> {
        match &self.answer {
            Ok(
                Response::TryAcquire(TryAcquire::Granted(grant))
                | Response::Acquire(Acquire::Granted(grant)),
            ) => Some(grant),
            _ => None,
        }
    }

    pub(super) fn token(&self) -> Option<FencingToken> {
        self.grant().map(|grant| grant.token)
    }
}
