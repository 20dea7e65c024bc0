//! How the run of a job ended, as this process saw it.

use std::fmt::Display;

use super::emit::{self, series};
use crate::{Error, LockKey};

pub(crate) fn completed(key: &LockKey, run: &str) {
    emit::count(series!(JOB_RUNS, "outcome" => "completed"));
    super::debug!(%key, run, "job completed");
}

pub(crate) fn done_elsewhere(key: &LockKey, run: &str) {
    emit::count(series!(JOB_RUNS, "outcome" => "elsewhere"));
    super::debug!(%key, run, "job done elsewhere");
}

/// Reports work that began and was not completed. It is counted only if no host will repeat it.
pub(crate) fn failed(key: &LockKey, run: &str, cause: &str, is_final: bool) {
    if is_final {
        emit::count(series!(JOB_RUNS, "outcome" => "failed"));
    }
    super::warn!(%key, run, cause, "job failed");
}

pub(crate) fn missed(key: &LockKey, run: &str, cause: &dyn Display) {
    emit::count(series!(JOB_RUNS, "outcome" => "missed"));
    let cause = cause.to_string();
    super::warn!(%key, run, cause = cause.as_str(), "job missed its period");
}

pub(crate) fn unmarked(key: &LockKey, run: &str, error: &Error) {
    super::warn!(%key, run, %error, "job may be repeated: it is completed, but its mark is not set");
}
