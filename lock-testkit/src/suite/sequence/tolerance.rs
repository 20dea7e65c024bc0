//! How far the times that a backend reports may differ from the model's.

use std::time::Duration;

use crate::suite::trial::Trial;

/// The backend's clock may run this much faster or slower than ours, in percent.
const DRIFT_PERCENT: u32 = 5;

/// In real time, a reported time may be too short by this much of the long TTL, in percent.
const ERROR_PERCENT: u32 = 1;

/// A reported time may be too long by only this fraction of that error: a holder that relies on too
/// much time loses exclusion, whereas too little only costs it time.
const LATE_ERROR_DIVISOR: u32 = 6;

/// The sources of a difference, at one point of a sequence.
pub(super) struct Tolerance {
    /// The granularity of the backend's times.
    resolution: Duration,
    /// The error of one reported time, including `resolution`.
    error: Duration,
    /// How far the clocks may have drifted apart since the sequence began.
    drift: Duration,
    /// How much later a call may have taken effect in the backend than in the model.
    lag: Duration,
}

impl Tolerance {
    /// `elapsed` is the time since the sequence began.
    pub(super) fn new(trial: &Trial, elapsed: Duration, lag: Duration) -> Self {
        let resolution = trial.resolution();
        if trial.is_virtual() {
            return Self { resolution, error: resolution, drift: Duration::ZERO, lag };
        }

        let error = resolution + percent_of(trial.long_ttl().get(), ERROR_PERCENT);
        Self { resolution, error, drift: percent_of(elapsed, DRIFT_PERCENT), lag }
    }

    /// How much sooner than in the model a lease may expire.
    pub(super) fn early_expiry(&self) -> Duration {
        self.drift + self.error
    }

    /// How much later than in the model a lease may expire. A backend may round it up by its whole
    /// resolution.
    pub(super) fn late_expiry(&self) -> Duration {
        self.lag + self.drift + self.resolution + self.error / LATE_ERROR_DIVISOR
    }

    /// The least age that the backend may report for a lease that we have seen for `seen_for`.
    pub(super) fn min_age(&self, seen_for: Duration) -> Duration {
        percent_of(seen_for, 100 - DRIFT_PERCENT).saturating_sub(self.error)
    }
}

fn percent_of(duration: Duration, percent: u32) -> Duration {
    duration * percent / 100
}
