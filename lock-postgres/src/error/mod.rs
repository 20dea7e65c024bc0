//! The backend's errors: those that it creates itself, and what an error means for a connection.
//!
//! The errors of `tokio_postgres` are converted in [`driver`].

mod driver;
mod sqlstate;

use std::{error::Error as _, fmt::Debug, io, iter};

use leasehold::{Effect, Error, ErrorKind};

use self::sqlstate::{
    DEADLOCK_DETECTED, INVALID_PASSWORD, LOCK_NOT_AVAILABLE, PROTOCOL_VIOLATION,
    SERIALIZATION_FAILURE,
};
pub(crate) use self::{
    driver::{NO_PASSWORD, TLS_ALGORITHM_REMEDY, from_driver, is_about_standby, not_replicated},
    sqlstate::{INSUFFICIENT_PRIVILEGE, INVALID_CATALOG_NAME, QUERY_CANCELED},
};

/// The codes that a healthy server or PgBouncer returns now and then.
const ROUTINE_CODES: [&str; 5] = [
    SERIALIZATION_FAILURE,
    DEADLOCK_DETECTED,
    LOCK_NOT_AVAILABLE,
    QUERY_CANCELED,
    PROTOCOL_VIOLATION,
];

/// Attaches an SQLSTATE to an error. Unless the code is routine, this also marks the error as a
/// rejection by the server, which the metrics count as a sign of an outage.
pub(crate) fn coded(error: Error, code: &str) -> Error {
    let error = error.with_code(code);
    if ROUTINE_CODES.contains(&code) { error } else { error.into_rejection() }
}

/// The error for an operation whose key another transaction has kept locked for too long.
pub(crate) fn busy() -> Error {
    let message = "another transaction keeps the key locked";
    coded(Error::new(ErrorKind::Unavailable, Effect::None, message), LOCK_NOT_AVAILABLE)
}

/// The error for a response that is malformed, or does not fit its operation.
pub(crate) fn unexpected(response: &impl Debug) -> Error {
    Error::new(ErrorKind::Internal, Effect::Unknown, format!("unexpected answer: {response:?}"))
}

pub(crate) fn id_reused() -> Error {
    let message = "the lease id was used before, or has a lease with other terms";
    Error::new(ErrorKind::IdReused, Effect::None, message)
}

/// The error for a call that gets no response because the worker's executor has shut down.
pub(crate) fn stopped() -> Error {
    Error::new(ErrorKind::Unavailable, Effect::Unknown, "the backend's task has ended")
}

/// Whether the server or a pooler has rejected the password.
pub(crate) fn is_wrong_password(error: &Error) -> bool {
    error.code() == Some(INVALID_PASSWORD) || error.to_string().contains("authentication failed")
}

/// Whether a connection attempt has timed out: in the dialer, in the driver or in the kernel.
pub(crate) fn is_unresponsive(error: &Error) -> bool {
    // No other error names this operation.
    let is_dialer_timeout = error.operation() == Some("connect");

    let mut causes = iter::successors(error.source(), |&cause| cause.source());
    let io_kind = causes.find_map(|cause| cause.downcast_ref().map(io::Error::kind));
    is_dialer_timeout
        || matches!(io_kind, Some(io::ErrorKind::TimedOut | io::ErrorKind::HostUnreachable))
}

/// Whether a statement has failed only because another transaction held a lock.
pub(crate) fn is_conflict(error: &Error) -> bool {
    matches!(error.code(), Some(LOCK_NOT_AVAILABLE | DEADLOCK_DETECTED))
}

/// Whether only a statement has failed: the session goes on, and its server still takes writes.
pub(crate) fn leaves_connection_usable(error: &Error) -> bool {
    const FATAL_PREFIXES: [&str; 3] = [
        "08",  // the connection has failed
        "25",  // an invalid transaction state, as on a read-only server
        "57P", // the server is ending the session
    ];
    let Some(code) = error.code() else { return false };
    !FATAL_PREFIXES.iter().any(|prefix| code.starts_with(prefix))
}
