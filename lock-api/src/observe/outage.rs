//! Tells the outage of a connected server from an occasional timeout, for the alert
//! `LeaseholdLocksUnavailable`. The share of failed requests can't, if another server of the same
//! process grants most locks.

use std::time::Duration;

use super::emit::{self, series};
use crate::{Error, ErrorKind};

/// The codes of errors that a healthy server returns now and then: Redis's redirects and script
/// cache misses, and PostgreSQL's conflicts, lock timeouts and statement timeouts.
const ROUTINE_CODES: [&str; 8] =
    ["ASK", "MOVED", "NOSCRIPT", "TRYAGAIN", "40001", "40P01", "55P03", "57014"];

/// The shortest silence that counts as an outage.
const LONG_STALL: Duration = Duration::from_secs(10);

/// Counts the error of an acquisition, or of one attempt, if the server has rejected it. A timeout
/// has no code.
pub(super) fn count_rejection(error: &Error) {
    let is_rejection = error.code().is_some_and(|code| !ROUTINE_CODES.contains(&code));
    if error.kind() == ErrorKind::Unavailable && is_rejection {
        emit::count(series!(SERVER_FAULTS, "kind" => "rejection"));
    }
}

/// Counts a call whose server has been silent for `silence`, if that is long.
pub(super) fn count_stall(silence: Duration) {
    if silence >= LONG_STALL {
        emit::count(series!(SERVER_FAULTS, "kind" => "stall"));
    }
}
