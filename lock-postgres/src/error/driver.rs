//! Converts the errors and warnings of `tokio_postgres` into Leasehold's errors.
//!
//! [`from_driver`] derives the kind and the effect from the SQLSTATE, or from the cause of a
//! connection failure, and appends a remedy to known messages.

use std::{error::Error as _, io};

use leasehold::{__internal::with_refused_relogin, Effect, Error, ErrorKind};
use tokio_postgres::error::{DbError, Severity};

use super::{
    coded,
    sqlstate::{
        INSUFFICIENT_PRIVILEGE, INVALID_CATALOG_NAME, NO_DATA_FOUND, PROTOCOL_VIOLATION,
        UNDEFINED_COLUMN, UNDEFINED_FUNCTION, UNDEFINED_OBJECT, UNDEFINED_TABLE,
    },
};
use crate::connect::is_rejected_certificate;

/// PgBouncer error messages that only a configuration change can fix.
const PERMANENT_POOLER_ERRORS: [&str; 5] = [
    "authentication failed",
    "no such database",
    "no such user",
    "does not exist",
    "unsupported startup parameter",
];

/// The SQLSTATE classes of errors that prove that the batch was rolled back. Other errors can also
/// come after its commit, while the server notifies other clients or waits for a standby.
const ROLLBACK_CLASSES: [&str; 8] = [
    "22", // data exception
    "23", // integrity constraint violation
    "25", // invalid transaction state
    "3F", // invalid schema name
    "40", // transaction rollback
    "42", // syntax error or access rule violation
    "55", // object not in prerequisite state
    "P0", // PL/pgSQL error
];

/// The driver's message for a server that asks for a password when there is none.
pub(crate) const NO_PASSWORD: &str = "password missing";

/// Pairs of a part of an error message, and the remedy to append to that message.
const REMEDIES: [(&str, &str); 11] = [
    ("no encryption", ENCRYPTION_REMEDY),
    ("SSL required", ENCRYPTION_REMEDY),
    ("UnknownIssuer", UNKNOWN_CA_REMEDY),
    ("CaUsedAsEndEntity", UNKNOWN_CA_REMEDY),
    (
        "UnsupportedCertVersion",
        "give the server an X.509 version 3 certificate, or use `sslmode=no-verify`",
    ),
    ("HandshakeFailure", TLS_ALGORITHM_REMEDY),
    ("ProtocolVersion", TLS_ALGORITHM_REMEDY),
    ("peer is incompatible", TLS_ALGORITHM_REMEDY),
    ("not valid for name", "use that name, or `sslmode=verify-ca` with `sslrootcert=FILE`"),
    ("valid client certificate", "add `sslcert=FILE&sslkey=FILE` to the url"),
    (NO_PASSWORD, "put it in the URL, or add `passfile=FILE`; the CLI also reads PGPASSWORD"),
];

const ENCRYPTION_REMEDY: &str = if cfg!(feature = "__tls") {
    "for TLS, put `sslmode=require` into the url"
} else {
    "TLS needs the feature `tls` or `tls-aws-lc-rs`"
};

const UNKNOWN_CA_REMEDY: &str = "set `sslrootcert=FILE` in the URL to the server's CA certificate, or \
                     encrypt without verification with `sslmode=no-verify`";

/// The remedy for a server that has no TLS algorithm in common with rustls.
pub(crate) const TLS_ALGORITHM_REMEDY: &str = "give the server a key of the type RSA, P-256, \
    P-384 or Ed25519, and let it offer TLS 1.2 or newer with the curve P-256, P-384 or X25519";

/// Converts the error of a statement that was sent, or of an attempt to connect.
pub(crate) fn from_driver(error: tokio_postgres::Error) -> Error {
    let error = match error.as_db_error() {
        Some(db_error) => from_server(db_error),
        None => from_connection(&error).with_source(error),
    };

    // Jobs and elections survive a rejected login if an earlier one has succeeded. A pooler can
    // report the rejection in response to any statement, so it is marked here. `LoginRetries`
    // removes the mark if no login has succeeded yet.
    let is_rejected = is_login_rejected(&error);
    with_refused_relogin(error, is_rejected)
}

/// Whether a login or a certificate was rejected, as opposed to a missing privilege or database.
fn is_login_rejected(error: &Error) -> bool {
    error.kind() == ErrorKind::Denied
        && !matches!(error.code(), Some(INSUFFICIENT_PRIVILEGE | INVALID_CATALOG_NAME))
}

/// Converts an error that the server or a pooler has sent.
fn from_server(error: &DbError) -> Error {
    let message = with_remedy(error.message());
    coded(Error::new(kind_of(error), effect_of(error), message), error.code().code())
}

fn kind_of(error: &DbError) -> ErrorKind {
    match error.code().code() {
        INSUFFICIENT_PRIVILEGE => ErrorKind::Denied,
        PROTOCOL_VIOLATION if is_permanent_pooler_error(error) => ErrorKind::Denied,
        // The user was dropped, but a pooler has accepted its login and reused one of its sessions.
        UNDEFINED_OBJECT if error.routine() == Some("GetUserNameFromId") => ErrorKind::Denied,
        // A part of the schema was dropped.
        UNDEFINED_FUNCTION | UNDEFINED_TABLE | UNDEFINED_COLUMN | UNDEFINED_OBJECT
        | NO_DATA_FOUND => ErrorKind::Unsupported,
        _ => kind_of_class(class_of(error)),
    }
}

fn kind_of_class(class: &str) -> ErrorKind {
    match class {
        // The database does not exist, or the login has failed.
        "3D" | "28" => ErrorKind::Denied,
        // The whole schema was dropped.
        "3F" => ErrorKind::Unsupported,
        // One of the backend's statements is wrong, or has failed on its data.
        "0A" | "21" | "22" | "23" | "24" | "2D" | "2F" | "42" | "P0" => ErrorKind::Internal,
        // The rest may pass, such as a lost connection, a read-only server, a lock conflict, a lack
        // of resources or a shutdown.
        _ => ErrorKind::Unavailable,
    }
}

fn effect_of(error: &DbError) -> Effect {
    // A more severe error ends the connection, which can happen after the commit.
    let keeps_session = error.parsed_severity() == Some(Severity::Error);
    let is_rollback = keeps_session && ROLLBACK_CLASSES.contains(&class_of(error));

    // A user can lose its privileges inside the procedure `run`, after one of its commits.
    let is_inside_routine = error.where_().is_some();
    let is_denied_midway = error.code().code() == INSUFFICIENT_PRIVILEGE && is_inside_routine;

    if is_rollback && !is_denied_midway { Effect::None } else { Effect::Unknown }
}

/// The class of an SQLSTATE is its first two characters.
fn class_of(error: &DbError) -> &str {
    error.code().code().get(..2).unwrap_or_default()
}

fn is_permanent_pooler_error(error: &DbError) -> bool {
    PERMANENT_POOLER_ERRORS.iter().any(|pattern| error.message().contains(pattern))
}

/// Converts an error with which the connection has failed, or the driver has given it up.
fn from_connection(error: &tokio_postgres::Error) -> Error {
    let Some(cause) = error.source() else {
        let message = with_remedy(&error.to_string());
        return Error::new(ErrorKind::Unavailable, Effect::Unknown, message);
    };

    let kind = match cause.downcast_ref::<io::Error>() {
        Some(io_error) if is_rejected_certificate(io_error) => ErrorKind::Denied,
        Some(_) => ErrorKind::Unavailable,
        // The driver itself has objected: a password is missing, or the server has no TLS.
        None => ErrorKind::Denied,
    };
    Error::new(kind, Effect::Unknown, with_remedy(&format!("{error}: {cause}")))
}

fn with_remedy(message: &str) -> String {
    match REMEDIES.iter().find(|(pattern, _)| message.contains(pattern)) {
        Some((_, remedy)) => format!("{message} -> {remedy}"),
        None => message.to_owned(),
    }
}

/// Whether a notice says that a commit has stopped waiting for a synchronous standby, because of a
/// `statement_timeout` or a cancellation. Only the name of the server's source file shows this,
/// since the notice has the code of any warning, and its text may be translated.
pub(crate) fn is_about_standby(notice: &DbError) -> bool {
    notice.parsed_severity() == Some(Severity::Warning) && notice.file() == Some("syncrep.c")
}

/// The error for a commit that no standby has confirmed. The server goes on as if it had succeeded,
/// but a failover would undo it.
pub(crate) fn not_replicated(notice: &DbError) -> Error {
    let message = format!("no synchronous standby has confirmed the commit: {}", notice.message());
    coded(Error::new(ErrorKind::Unavailable, Effect::Unknown, message), notice.code().code())
}
