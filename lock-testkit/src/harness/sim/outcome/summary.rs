//! Summaries of lock requests and responses, as traces and reports show them.

use std::{fmt, time::Duration};

use leasehold::{
    __internal::is_for_job_mark,
    ContentionReason, Downgrade, Error, Extension, Mode, Release,
    backend::{Acquire, Raise, Resume, TryAcquire},
};

use super::trace::KeyList;
use crate::{
    call::{Request, Response},
    harness::sim::network::message::Reply,
};

/// What a request to the lock server is about. It displays as a phrase such as `acquire of "job"
/// (exclusive)`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RequestSummary {
    verb: &'static str,
    pub(crate) keys: KeyList,
    /// The mode and the number of permits, if it requests a lease.
    terms: Option<(Mode, u32)>,
    /// How long the client waits for the keys.
    pub(crate) max_wait: Duration,
    /// Whether it asks for a lease that sets or checks the mark of a job.
    pub(crate) is_for_mark: bool,
}

impl RequestSummary {
    pub(in crate::harness::sim) fn of(request: &Request, max_wait: Duration) -> Self {
        let keys = KeyList(request.keys().into_iter().cloned().collect());
        let terms = request.acquire_request().map(|acquire| (acquire.mode(), acquire.permits()));
        let is_for_mark = request.acquire_request().is_some_and(is_for_job_mark);
        Self { verb: request.verb(), keys, terms, max_wait, is_for_mark }
    }

    pub(crate) const fn requests_lease(&self) -> bool {
        self.terms.is_some()
    }
}

impl fmt::Display for RequestSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.verb)?;
        if !self.keys.0.is_empty() {
            write!(f, " of {}", self.keys)?;
        }

        match self.terms {
            None => Ok(()),
            Some((Mode::Exclusive, _)) => f.write_str(" (exclusive)"),
            Some((Mode::Shared { limit }, permits)) => match limit.get() {
                Some(limit) => write!(f, " ({permits} of {limit} permits)"),
                None => f.write_str(" (read)"),
            },
        }
    }
}

impl Request {
    /// The name of the call.
    pub(in crate::harness::sim) const fn verb(&self) -> &'static str {
        match self {
            Self::TryAcquire(_) => "try",
            Self::Acquire { .. } => "acquire",
            Self::Extend(_) | Self::ExtendMany { .. } => "renewal",
            Self::Downgrade { .. } => "downgrade",
            Self::KeepPermits { .. } => "keep_permits",
            Self::Detach(_) => "detach",
            Self::Resume(_) => "resume",
            Self::Raise { .. } => "raise",
            Self::Release { .. } => "release",
            Self::Inspect(_) | Self::Summary(_) => "inspection",
            Self::Revoke(_) | Self::RevokeLease { .. } => "revocation",
            Self::List(_) => "listing",
        }
    }
}

/// The outcome of a call to the lock server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum CallOutcome {
    /// A grant with this token.
    Granted(u64),
    /// Any other success.
    Done,
    /// A release that found no lease and follows no known grant, as after a cancelled wait. On
    /// Redis, there may have been a grant whose response never arrived.
    NothingToRelease,
    /// A rejection. `holders` are the clients that held the requested keys.
    Refused { why: &'static str, holders: Vec<u32> },
    /// An error of this kind, with its whole message.
    Failed { kind: &'static str, message: String },
}

impl CallOutcome {
    pub(in crate::harness::sim) fn of(reply: &Reply) -> Self {
        let failed =
            |error: &Error| Self::Failed { kind: error.kind().name(), message: error.to_string() };

        match (&reply.response, reply.token()) {
            (_, Some(token)) => Self::Granted(token.get()),
            (Err(error), _) => failed(error),
            (Ok(_), _) if reply.has_no_known_grant => Self::NothingToRelease,
            (Ok(response), _) => match (rejection_reason(response), response) {
                (Some(why), _) => Self::Refused { why, holders: reply.holders.clone() },
                (None, Response::ExtendMany(results)) => results
                    .iter()
                    .find_map(|result| result.as_ref().err())
                    .map_or(Self::Done, failed),
                (None, _) => Self::Done,
            },
        }
    }
}

fn rejection_reason(response: &Response) -> Option<&'static str> {
    const LEASE_ENDED: &str = "the lease had ended";
    Some(match response {
        Response::TryAcquire(TryAcquire::Held(held)) => match held.reason {
            ContentionReason::Quarantine => "rejected during the quarantine",
            ContentionReason::Queue => "rejected because others are waiting",
            _ => "rejected",
        },
        Response::Acquire(Acquire::TimedOut(held)) => match held.reason {
            ContentionReason::Quarantine => "timed out during the quarantine",
            _ => "timed out",
        },
        Response::ExtendMany(results) => results
            .iter()
            .any(|result| matches!(result, Ok(Extension::Lost)))
            .then_some(LEASE_ENDED)?,
        Response::Extend(Extension::Lost)
        | Response::Downgrade(Downgrade::Lost)
        | Response::Resume(Resume::Lost)
        | Response::Raise(Raise::Lost)
        | Response::Release(Release::NotHeld) => LEASE_ENDED,
        _ => return None,
    })
}

impl fmt::Display for CallOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Granted(token) => write!(f, "granted, token {token}"),
            Self::Done => f.write_str("done"),
            Self::NothingToRelease => f.write_str("there was no lease to release"),
            Self::Refused { why, holders } => {
                f.write_str(why)?;
                holders.iter().try_for_each(|client| write!(f, ", held by client {client}"))
            }
            Self::Failed { kind, .. } => write!(f, "the error `{kind}`"),
        }
    }
}
