//! What can be seen of locks: metrics and traces.
//!
//! # Metrics
//! With the feature `metrics` (on by default) everything in [`METRICS`] goes to the recorder of the
//! `metrics` crate, if one is installed; without one, next to nothing is done. Labels are words of
//! a fixed list, or a family that the program names: never a key, a holder or an id.
//!
//! # Traces
//! Each acquisition is a span at level `DEBUG` with the key, and at its end the outcome, the token
//! and the time it took. Each event has the key and, once it is known, the fencing token, but never
//! a lease id:
//!
//! | Level | Message | When |
//! |---|---|---|
//! | `DEBUG` | `acquired`, `not acquired` | an acquisition ended |
//! | `DEBUG` | `acquisition cancelled` | the caller dropped it |
//! | `DEBUG` | `released` | a guard gave its lease up, with how long it was held |
//! | `WARN` | `lease lost` | with the cause and how long it was held |
//! | `INFO` | `revoked` | an administrator took a key away through this process |
//! | `DEBUG` | `effect unknown` | an operation failed that may have taken effect |
//! | `DEBUG` | `operation failed` | an operation failed without an effect, or a shutdown ended it |
//! | `WARN` | `over before it was released` | the backend had ended a lease that was still valid by its holder's clock |
//! | `WARN` | `release unconfirmed` | the release of a lease had no answer, and is not tried again: the ttl ends the lease |
//! | `WARN` | `left locked` | an executor ended, often with `main`, before dropped guards were released |
//! | `INFO` | `leading`, `no longer the leader` | a term of this process in an election began, or ended |
//! | `DEBUG` | `job completed`, `job done elsewhere` | a period of a job has had its run |
//! | `WARN` | `job failed` | the work of a job returned an error, or was cut off |
//! | `WARN` | `job missed its period` | this process gave a period up that it has not seen done |
//! | `WARN` | `job may be repeated` | a run was completed, but the server did not take its mark |
//! | `WARN` | `job can't log in`, `campaign failed` | a job or a candidate has failed to ask the server, and tries again |
//! | `WARN` | `job is put off` | the clock was set back to before a period that this process took part in |
//! | `ERROR` | `job ended`, `candidacy ended` | the loop of a job or an election ended by an error or a panic |
//! | `WARN` | `asking again` | a waiter's grant had run out when its task took it |
//! | `WARN` | `dropped as the owner` | an election that had claimed the ownership was dropped without resigning it |
//! | `TRACE` | `renewed` | the keep-alive extended a lease |
//! | `WARN` | `events were dropped` | the log goes on after it was blocked for too long |
//!
//! # From a background thread
//! A [background thread](crate::Runtime::background) never calls a subscriber, a logger or a
//! recorder, since these may block. Its events and metrics wait in two queues of 32,768 each, and
//! other threads deliver them: events usually within 5 ms, and metrics within 100 ms. What finds
//! its queue full is dropped, and counted in [`DROPPED`](metric::DROPPED). [`flush`] waits for the
//! delivery.
//!
//! The code of a backend or a wrapper runs on that thread, so it logs with [`warn!`], [`info!`],
//! [`debug!`] and [`trace!`] of this module.

mod attempt;
pub mod backend;
mod emit;
pub(crate) mod event;
mod holding;
pub(crate) mod job;
pub mod metric;
mod outbox;

use std::time::Duration;

use crate::{Effect, Error, ErrorKind, LockKey, Release, Revoked};

#[doc(inline)]
pub use crate::{__debug as debug, __info as info, __trace as trace, __warn as warn};
pub(crate) use attempt::{AcquisitionReport, Outcome};
pub(crate) use holding::Holding;
pub use metric::{COUNT_BUCKETS, METRICS, Metric, MetricKind, MetricUnit, SECONDS_BUCKETS};

use emit::series;

/// Tells the recorder the unit and the meaning of every metric. A [`Locker`](crate::Locker) does it
/// when it is made; call it yourself if the recorder is installed later.
pub fn describe() {
    emit::describe();
}

/// Blocks until the events and metrics that background threads have reported so far are delivered,
/// and returns whether they are. It waits for `timeout` at most for each of the two.
///
/// Call it before `process::exit`, or before a test reads its log. The end of `main` waits a second
/// by itself.
pub fn flush(timeout: Duration) -> bool {
    event::EVENTS.flush(timeout) & emit::flush(timeout)
}

/// Counts a failed operation, and logs it. The level is `DEBUG`, since the caller gets the error
/// and an outage has many of them.
pub(crate) fn failed(operation: &'static str, key: Option<&LockKey>, error: &Error) {
    emit::count_under(&metric::FAILURES, &[operation, error.kind().name()]);

    // If the error names a key, that is the right one of several.
    let key = error.key().or(key).map(LockKey::as_str);
    let kind = error.kind().name();
    // Passed as an error, so that its sources are logged, too.
    let cause: &(dyn std::error::Error + 'static) = error;

    match error.effect() {
        // After a shutdown, what the operation may have acquired is released.
        Effect::Unknown if error.kind() != ErrorKind::Closed => {
            emit::count_under(&metric::UNKNOWN, &[operation]);
            debug!(operation, key, kind, error = cause, "effect unknown");
        }
        _ => debug!(operation, key, kind, error = cause, "operation failed"),
    }
}

/// Reports an error with [`failed`], and passes the result on.
pub(crate) fn report_error<T>(
    operation: &'static str,
    key: Option<&LockKey>,
    result: crate::Result<T>,
) -> crate::Result<T> {
    result.inspect_err(|error| failed(operation, key, error))
}

/// Reports that a renewal is sent, this much later than planned.
pub(crate) fn renewing(lag: Duration) {
    emit::seconds(series!(RENEW_LAG), lag);
}

/// The answer to a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Renewal {
    Renewed,
    Lost,
    Unknown,
}

pub(crate) fn renewal(renewal: Renewal, key: &LockKey) {
    match renewal {
        Renewal::Renewed => {
            trace!(%key, "renewed");
            emit::count(series!(RENEWALS, "outcome" => "renewed"));
        }
        Renewal::Lost => emit::count(series!(RENEWALS, "outcome" => "lost")),
        Renewal::Unknown => emit::count(series!(RENEWALS, "outcome" => "unknown")),
    }
}

/// Reports how a release in the background ended. `held`: somebody held the lease before.
pub(crate) fn reaped(key: &LockKey, answer: Option<Release>, held: bool) {
    match answer {
        Some(Release::Released) => {
            emit::count(series!(REAPED, "outcome" => "released"));
        }
        Some(Release::NotHeld) => emit::count(series!(REAPED, "outcome" => "not_held")),
        None => {
            emit::count(series!(REAPED, "outcome" => "unconfirmed"));
            if held {
                unconfirmed(key);
            }
        }
    }
}

/// Logs that the release of a lease had no answer, and is not tried again.
pub(crate) fn unconfirmed(key: &LockKey) {
    warn!(%key, "release unconfirmed: the ttl will end the lease");
}

/// Reports a lease that the backend had already ended when it was released, though it was still
/// valid by its holder's clock.
pub(crate) fn over_before_released(key: &LockKey) {
    holding::lost(crate::Loss::Refused);
    warn!(%key, "lease lost: over before it was released, so others may have worked at the same time");
}

/// Logs that the last executor ended with this many releases to send.
pub(crate) fn left_behind(releases: usize) {
    warn!(
        releases,
        "left locked: the executor ended before dropped guards were released. Their keys come free when the locker is used again, \
         or with their ttl. Await `Guard::release`, or `Locker::shutdown` at the end of `main`"
    );
}

/// Logs that the last clone of an election was dropped while it was the owner.
pub(crate) fn dropped_as_owner(key: &LockKey) {
    warn!(
        %key,
        "dropped as the owner: the election is gone, so another process can claim it now. Keep the election in a variable while \
         you work, and end with `resign_ownership`"
    );
}

/// Logs that the loop of an election has ended, although nobody stopped it.
pub(crate) fn candidacy_ended(key: Option<&LockKey>, cause: &str) {
    let key = key.map(tracing::field::display);
    tracing::error!(key, cause, "candidacy ended: this process campaigns no more");
}

/// Logs that an administrator took the key away.
pub(crate) fn revoked(key: &LockKey, revoked: Revoked) {
    info!(%key, leases = revoked.leases, "revoked");
}
