//! Tells the retry loops what an error means: whether to retry, and on which server.
//!
//! The predicates look at an error's *code*, the first word of a Redis error reply, and at its
//! *effect*, which says whether the operation may have run. [`RetryCause`] marks the errors with
//! which the backend itself asks for a retry.

use std::{error::Error as _, fmt};

use leasehold::{Effect, Error, ErrorKind};
use redis::RedisError;

use super::{convert::text_of, rejection::MissingPermission, unavailable};

/// Why an operation had no effect, so that it can be retried as if it had never been sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryCause {
    /// The operation was still queued when its connection failed.
    Unsent,
    /// The server has begun another epoch, as after a restart, or has just ended its quarantine.
    Outdated,
    /// It is too soon after a restart or failover to extend leases. The operation is retried at the
    /// time that the server has returned.
    TooEarly,
    /// The backlog was so long that the response would have come too late.
    Overloaded,
}

impl RetryCause {
    /// The error that the caller gets if there is no retry. This cause is its source.
    pub(crate) fn error(self) -> Error {
        let message = match self {
            Self::Unsent => "the connection failed before this was sent",
            Self::Outdated => "the server has restarted or was flushed each time it was asked",
            Self::TooEarly => "the server restarted or was flushed, and extends no lease yet",
            Self::Overloaded => "more locks are requested than the server answers in time",
        };
        unavailable(message).with_source(self)
    }

    pub(crate) fn is_cause_of(self, error: &Error) -> bool {
        error.source().and_then(|cause| cause.downcast_ref()) == Some(&self)
    }
}

impl fmt::Display for RetryCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unsent => "the connection is closed or unresponsive",
            Self::Outdated => "this process's view of the server was outdated",
            Self::TooEarly => "an old primary may still be serving",
            Self::Overloaded => "this request was not sent",
        })
    }
}

impl std::error::Error for RetryCause {}

/// Whether the server does not have the text of the script that was called.
pub(crate) fn lacks_script(error: &Error) -> bool {
    error.code() == Some("NOSCRIPT")
}

/// Whether the server requires credentials, or has rejected ours.
pub(crate) fn is_login_rejected(error: &Error) -> bool {
    matches!(error.code(), Some("NOAUTH" | "WRONGPASS" | "NOPERM"))
        || redis_source(error)
            .is_some_and(|source| source.kind() == redis::ErrorKind::AuthenticationFailed)
}

/// Whether another server of the Cluster has the key, or the key is being migrated to one.
pub(crate) fn has_moved(error: &Error) -> bool {
    matches!(error.code(), Some("MOVED" | "ASK" | "TRYAGAIN"))
}

/// Whether another server of the Cluster has the key, or will have it soon. During a failover, the
/// other servers reply with `CLUSTERDOWN`.
pub(crate) fn may_have_another_server(error: &Error) -> bool {
    has_moved(error) || error.code() == Some("CLUSTERDOWN")
}

/// Whether the server is still loading its data.
pub(crate) fn is_loading(error: &Error) -> bool {
    error.code() == Some("LOADING")
}

/// Whether the key's slot is being migrated to another server.
pub(crate) fn is_migrating(error: &Error) -> bool {
    matches!(error.code(), Some("ASK" | "TRYAGAIN"))
}

/// Whether a command may have reached the server, but got no response. An error reply has a code,
/// and counts as a response.
pub(crate) fn is_no_response(error: &Error) -> bool {
    error.kind() == ErrorKind::Unavailable
        && error.effect() == Effect::Unknown
        && error.code().is_none()
}

/// Whether the server has sent an error reply that we don't recognize.
///
/// Among `Unavailable` errors, these are the ones with both a code and an unknown effect. The one
/// known reply that has both is from a script whose key was migrated midway, so it is excluded.
pub(crate) fn is_unknown_rejection(error: &Error) -> bool {
    error.kind() == ErrorKind::Unavailable
        && error.effect() == Effect::Unknown
        && error.code().is_some()
        && !is_migrating(error)
}

/// The permission that this user lacks, if that is why a command was rejected.
pub(crate) fn missing_permission(error: &Error) -> Option<MissingPermission> {
    MissingPermission::parse(&text_of(redis_source(error)?))
}

/// The error of the `redis` crate from which this one was converted.
fn redis_source(error: &Error) -> Option<&RedisError> {
    error.source()?.downcast_ref()
}
