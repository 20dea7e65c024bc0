//! The operations that the backend sends, and their JSON. Durations are in microseconds.

use std::{ops::Not, time::Duration};

use leasehold::{FencingToken, LeaseId, LockKey, Mode, Ttl, backend::AcquireRequest};
use serde::{Serialize, Serializer};

use super::{EXCLUSIVE_LIMIT, micros};

/// What an operation does. `leasehold.apply` dispatches on its [name](Self::name).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpKind {
    /// Takes a lease, or takes or keeps a place in the key's queue.
    Acquire,
    /// Like `Acquire`, and also wakes this client's other waiters whose turn has come.
    Poll,
    /// Replaces a lease that another holder has handed over.
    Resume,
    /// Stores a minimum hold again, if a failover has lost it.
    Restore,
    Extend,
    Downgrade,
    /// Ends a lease or a wait. A minimum hold goes on blocking the key.
    Release,
    /// Like `Release`, but also ends a minimum hold, since no caller has received the grant.
    Leave,
    /// Ends all leases of a key.
    Revoke,
    /// Ends the lease with a given token. It is sent as an `inspect` with an extra field, which is
    /// harmless on schema version 4. There, `revoke` would end all leases, and an unknown name
    /// would fail its batch.
    RevokeLease,
    /// Reads the leases and waiters of a key.
    Inspect,
    Summary,
    List,
    Health,
}

impl OpKind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Acquire => "acquire",
            Self::Poll => "poll",
            Self::Resume => "resume",
            Self::Restore => "restore",
            Self::Extend => "extend",
            Self::Downgrade => "downgrade",
            Self::Release => "release",
            Self::Leave => "leave",
            Self::Revoke => "revoke",
            Self::Inspect | Self::RevokeLease => "inspect",
            Self::Summary => "summary",
            Self::List => "list",
            Self::Health => "health",
        }
    }

    /// The name in error messages, which is that of the backend method that the user knows.
    pub(crate) const fn name_in_errors(self) -> &'static str {
        match self {
            Self::Poll => "acquire",
            Self::Leave => "release",
            other => other.name(),
        }
    }

    pub(crate) const fn is_release_or_leave(self) -> bool {
        matches!(self, Self::Release | Self::Leave)
    }

    /// Whether the operation may store a lease or a waiter, whose row names the client to notify.
    pub(super) const fn needs_client(self) -> bool {
        matches!(self, Self::Acquire | Self::Poll | Self::Resume | Self::Restore)
    }
}

impl Serialize for OpKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// One operation. Like the SQL type `leasehold.op`, it has the fields of all kinds.
#[derive(Serialize)]
pub(crate) struct Op<'a> {
    #[serde(rename = "op")]
    pub(crate) kind: OpKind,
    pub(crate) keys: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "serialize_hex")]
    pub(crate) id: Option<LeaseId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ttl: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) permits: Option<u32>,
    #[serde(flatten)]
    pub(crate) terms: Option<RequestTerms>,
    #[serde(flatten)]
    pub(crate) page: Option<PageRequest<'a>>,
    /// The token for [`OpKind::RevokeLease`].
    #[serde(rename = "revokes", skip_serializing_if = "Option::is_none")]
    pub(crate) token_to_revoke: Option<u64>,
    /// Whether a health check asks for the last failover, which schema version 4 otherwise omits.
    #[serde(rename = "with_cause", skip_serializing_if = "Not::not")]
    pub(crate) wants_last_failover: bool,

    // The remaining fields are not sent. They tell the pipeline how to treat the operation.
    /// Whether the caller keeps waiting for the response after `response_timeout`.
    #[serde(skip)]
    pub(crate) ignores_timeout: bool,
    /// Whether a waiter has sent this request before.
    #[serde(skip)]
    pub(crate) is_follow_up: bool,
}

/// The fields that only a request for a lease has.
#[derive(Serialize)]
pub(crate) struct RequestTerms {
    /// The mode, encoded as described at [`EXCLUSIVE_LIMIT`].
    #[serde(rename = "lim")]
    limit: Option<u32>,
    #[serde(rename = "hold", skip_serializing_if = "Option::is_none")]
    pub(crate) min_hold: Option<u64>,
    #[serde(rename = "holder")]
    encoded_holder: String,
    /// The time until a waiter's deadline. `None` if the request does not queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) wait: Option<u64>,
    /// The id of the lease that a `Resume` replaces, in hex.
    #[serde(rename = "old", skip_serializing_if = "Option::is_none")]
    replaced_id: Option<String>,
}

/// The fields that only a listing has.
#[derive(Serialize)]
pub(crate) struct PageRequest<'a> {
    pub(crate) prefix: &'a str,
    /// Only greater keys are listed.
    pub(crate) after: &'a str,
    #[serde(rename = "page")]
    pub(crate) max_keys: usize,
}

/// How a request asks for its lease.
#[derive(Clone, Copy)]
pub(crate) enum AcquireMethod {
    /// Tries once, without queueing.
    Trying,
    /// Waits in the queue for this much longer. With zero, a refused request leaves the queue.
    Waiting(Duration),
    /// Like `Waiting`, and also asks on behalf of this client's other waiters for the key.
    Polling(Duration),
    /// Takes over the lease with this id.
    Resuming(LeaseId),
}

impl<'a> Op<'a> {
    /// An operation without any arguments.
    pub(crate) const fn new(kind: OpKind) -> Self {
        Self {
            kind,
            keys: Vec::new(),
            id: None,
            ttl: None,
            permits: None,
            terms: None,
            page: None,
            token_to_revoke: None,
            wants_last_failover: false,
            ignores_timeout: false,
            is_follow_up: false,
        }
    }

    pub(crate) fn for_key(kind: OpKind, key: &'a LockKey) -> Self {
        Self { keys: vec![key.as_str()], ..Self::new(kind) }
    }

    pub(crate) fn for_lease(kind: OpKind, key: &'a LockKey, id: LeaseId) -> Self {
        Self { id: Some(id), ..Self::for_key(kind, key) }
    }

    pub(crate) fn health() -> Self {
        Self { wants_last_failover: true, ..Self::new(OpKind::Health) }
    }

    pub(crate) fn extend(key: &'a LockKey, id: LeaseId, ttl: Ttl) -> Self {
        Self { ttl: Some(ttl.as_micros()), ..Self::for_lease(OpKind::Extend, key, id) }
    }

    pub(crate) fn revoke_lease(key: &'a LockKey, token: FencingToken) -> Self {
        Self { token_to_revoke: Some(token.get()), ..Self::for_key(OpKind::RevokeLease, key) }
    }

    /// A request for a lease.
    pub(crate) fn request(request: &'a AcquireRequest, method: AcquireMethod) -> Self {
        let kind = match method {
            AcquireMethod::Trying | AcquireMethod::Waiting(_) => OpKind::Acquire,
            AcquireMethod::Polling(_) => OpKind::Poll,
            AcquireMethod::Resuming(_) => OpKind::Resume,
        };
        let terms = RequestTerms::new(request, method);
        let has_time_to_wait = terms.wait.is_some_and(|wait| wait > 0);

        Self {
            keys: request.keys().iter().map(LockKey::as_str).collect(),
            id: Some(request.id()),
            ttl: Some(request.ttl().as_micros()),
            permits: Some(request.permits()),
            terms: Some(terms),
            ignores_timeout: has_time_to_wait,
            ..Self::new(kind)
        }
    }

    /// Whether this is a request for a lease that does not queue.
    pub(crate) fn is_try(&self) -> bool {
        self.terms.as_ref().is_some_and(|terms| terms.wait.is_none())
    }

    /// Whether sending this twice is harmless. A second revocation could hit the next holder, and a
    /// second release would report that there was no lease.
    pub(crate) fn is_repeatable(&self) -> bool {
        let is_revocation = matches!(self.kind, OpKind::Revoke | OpKind::RevokeLease);
        !is_revocation && !self.kind.is_release_or_leave()
    }
}

impl RequestTerms {
    fn new(request: &AcquireRequest, method: AcquireMethod) -> Self {
        Self {
            limit: match request.mode() {
                Mode::Exclusive => Some(EXCLUSIVE_LIMIT),
                Mode::Shared { limit } => limit.get(),
            },
            min_hold: request.min_hold().map(micros),
            encoded_holder: request.holder().encode(),
            wait: match method {
                AcquireMethod::Waiting(wait) | AcquireMethod::Polling(wait) => Some(micros(wait)),
                AcquireMethod::Trying | AcquireMethod::Resuming(_) => None,
            },
            replaced_id: match method {
                AcquireMethod::Resuming(id) => Some(id.expose_hex()),
                _ => None,
            },
        }
    }
}

fn serialize_hex<S: Serializer>(id: &Option<LeaseId>, serializer: S) -> Result<S::Ok, S::Error> {
    id.map(|id| id.expose_hex()).serialize(serializer)
}
