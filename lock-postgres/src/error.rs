//! Turns the driver's errors into ours.

use std::{error::Error as _, fmt::Debug, io};

use leasehold::{Effect, Error, ErrorKind};
use tokio_postgres::error::{DbError, Severity};

/// What PgBouncer says of a refusal that lasts until somebody changes a setting.
const LASTING: [&str; 5] = [
    "authentication failed",
    "no such database",
    "no such user",
    "does not exist",
    "unsupported startup parameter",
];

/// What to do about an error with these words.
const REMEDIES: [(&str, &str); 3] = [
    ("no encryption", "for TLS, add `sslmode=require` to the url"),
    ("UnknownIssuer", "give the server's authority as the root certificate"),
    ("CaUsedAsEndEntity", "the server needs a certificate with `basicConstraints=CA:FALSE`"),
];

fn with_remedy(message: &str) -> String {
    let remedy = REMEDIES.iter().find(|(words, _)| message.contains(words));
    remedy.map_or(message.to_owned(), |(_, remedy)| format!("{message} -> {remedy}"))
}

/// The error of a statement that was sent, or of an attempt to connect.
pub(crate) fn failed(error: tokio_postgres::Error) -> Error {
    match error.as_db_error() {
        Some(refusal) => refused(refusal),
        None => broken(&error).with_source(error),
    }
}

/// The server said why.
fn refused(error: &DbError) -> Error {
    let code = error.code().code();
    let kind = match (code, code.get(..2).unwrap_or_default()) {
        // A privilege is missing, or the database does not exist, or the login failed.
        ("42501", _) | (_, "3D" | "28") => ErrorKind::Denied,
        // The schema, or a part of it, was dropped.
        ("42883" | "42P01", _) | (_, "3F") => ErrorKind::Unsupported,
        // PgBouncer has one code for all that it refuses.
        ("08P01", _) if LASTING.iter().any(|it| error.message().contains(it)) => ErrorKind::Denied,
        // The connection, a read-only server, a conflict, resources, a lock, an operator, a disk.
        (_, "08" | "25" | "40" | "53" | "54" | "55" | "57" | "58") => ErrorKind::Unavailable,
        _ => ErrorKind::Internal,
    };
    // An error rolls the batch back. But some can also come after its commit, while other clients
    // are notified, and so can the end of the connection.
    let rolled_back = error.parsed_severity() == Some(Severity::Error)
        && matches!(code.get(..2), Some("22" | "23" | "25" | "3F" | "40" | "42" | "55"));
    let effect = if rolled_back { Effect::None } else { Effect::Unknown };
    Error::new(kind, effect, with_remedy(error.message())).with_code(code)
}

/// The connection failed, or the driver gave it up.
fn broken(error: &tokio_postgres::Error) -> Error {
    let message = error.source().map_or(error.to_string(), |cause| format!("{error}: {cause}"));
    let kind = match error.source().map(|cause| cause.downcast_ref::<io::Error>()) {
        Some(Some(cause)) if crate::connect::is_refused_certificate(cause) => ErrorKind::Denied,
        // The driver's own objection: a password is missing, or the server has no TLS.
        Some(None) => ErrorKind::Denied,
        Some(Some(_)) | None => ErrorKind::Unavailable,
    };
    Error::new(kind, Effect::Unknown, with_remedy(&message))
}

pub(crate) fn unexpected(answer: &impl Debug) -> Error {
    Error::new(ErrorKind::Internal, Effect::Unknown, format!("unexpected answer: {answer:?}"))
}

pub(crate) fn id_reused() -> Error {
    let message = "the lease id was used before, or has a lease with other terms";
    Error::new(ErrorKind::IdReused, Effect::None, message)
}

/// The executor of the backend's task has ended, and with it the call.
pub(crate) fn stopped() -> Error {
    Error::new(ErrorKind::Unavailable, Effect::Unknown, "the backend's task has ended")
}
