//! Counts the failed attempts of waits, and tells the outage of a connected server from an
//! occasional timeout. The share of failed requests can't do that for the alert
//! `LeaseholdLocksUnavailable`, if the same process gets many other locks.

use std::{
    error::Error as _,
    iter,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use super::emit::{self, series};
use crate::{Contention, ContentionReason, Error, ErrorKind, Result, backend::TryAcquire};

/// The shortest silence that counts as an outage.
const LONG_STALL: Duration = Duration::from_secs(10);

/// The fewest consecutive failures of one wait that count as an outage, whatever their cause.
const LONG_STREAK: u32 = 10;

/// The consecutive failures of one wait.
#[derive(Debug, Default)]
pub(crate) struct Streak(AtomicU32);

impl Streak {
    /// Continues the streak if `error` says that the server is unavailable, and otherwise ends it.
    pub(crate) fn record(&self, error: Option<&Error>) {
        if error.is_none_or(|error| error.kind() != ErrorKind::Unavailable) {
            self.0.store(0, Ordering::Relaxed);
        } else if self.0.fetch_add(1, Ordering::Relaxed) >= LONG_STREAK - 1 {
            emit::count(series!(SERVER_FAULTS, "kind" => "streak"));
        }
    }
}

/// Reports the attempts of one wait. The wait itself may never fail: its caller can cancel it, and
/// an election's has no deadline.
#[derive(Debug, Default)]
pub(crate) struct WaitReport {
    streak: Streak,
}

impl WaitReport {
    pub(crate) fn attempt(&self, response: &Result<TryAcquire>) {
        match response {
            Ok(TryAcquire::Granted(_)) => {}
            Ok(TryAcquire::Held(held)) => self.refused(held),
            Err(error) => self.failed(error),
        }
    }

    /// Records that the server refused an attempt. Only a quarantine counts as a failed one.
    pub(crate) fn refused(&self, held: &Contention) {
        self.streak.record(None);
        if held.reason == ContentionReason::Quarantine {
            emit::count(series!(FAILED_ATTEMPTS));
        }
    }

    pub(crate) fn failed(&self, error: &Error) {
        self.streak.record(Some(error));
        failed_attempt(error);
    }
}

/// Counts an attempt within a wait if it found the server unavailable.
pub(crate) fn failed_attempt(error: &Error) {
    if error.kind() == ErrorKind::Unavailable {
        emit::count(series!(FAILED_ATTEMPTS));
        count_rejection(error);
    }
}

/// Counts a failed attempt for any call that still waits after its server's `silence`.
pub fn stalled_attempt(silence: Duration) {
    emit::count(series!(FAILED_ATTEMPTS));
    if silence >= LONG_STALL {
        emit::count(series!(SERVER_FAULTS, "kind" => "stall"));
    }
}

/// Counts the error of an acquisition, or of one attempt, if a server has rejected it. A quorum's
/// error has that of a node as its source.
pub(super) fn count_rejection(error: &Error) {
    let mut causes =
        iter::successors(Some(error), |&error| error.source()?.downcast_ref::<Error>());
    if error.kind() == ErrorKind::Unavailable && causes.any(Error::is_rejection) {
        emit::count(series!(SERVER_FAULTS, "kind" => "rejection"));
    }
}
