//! Reports one acquisition in metrics and traces, however it ends.

use std::{fmt, time::Duration};

use tracing::{Span, field::Empty};

use super::{
    emit::{self, GaugeGuard, series},
    failed, metric,
};
use crate::{Clock, Contention, ContentionReason, Error, FencingToken, LockKey, Timestamp};

/// How an acquisition ended.
pub(crate) enum Outcome<'a> {
    Granted(FencingToken),
    /// Not granted, at once or after a wait, because of this key if it is known.
    Held(Option<&'a LockKey>, &'a Contention),
    Failed(&'a Error),
}

/// The keys of one request, as one field.
#[derive(Clone, Copy)]
struct Keys<'a>(&'a [LockKey]);

impl fmt::Display for Keys<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, key) in self.0.iter().enumerate() {
            f.write_str(if index == 0 { "" } else { ", " })?;
            f.write_str(key.as_str())?;
        }
        Ok(())
    }
}

/// The report of an acquisition under way. If it is dropped before [`end`](Self::end), it says that
/// the acquisition was cancelled.
pub(crate) struct AcquisitionReport<'a> {
    clock: &'a dyn Clock,
    keys: Keys<'a>,
    family: Option<&'static str>,
    started: Timestamp,
    waits: bool,
    span: Span,
    ended: bool,
    _acquiring: GaugeGuard,
}

impl<'a> AcquisitionReport<'a> {
    pub(crate) fn begin(
        clock: &'a dyn Clock,
        keys: &'a [LockKey],
        family: Option<&'static str>,
        started: Timestamp,
        waits: bool,
    ) -> Self {
        let keys = Keys(keys);
        let span = tracing::debug_span!(
            "acquire",
            key = %keys,
            outcome = Empty,
            token = Empty,
            elapsed = Empty
        );
        let acquiring = GaugeGuard::of(series!(ACQUIRING));
        Self { clock, keys, family, started, waits, span, ended: false, _acquiring: acquiring }
    }

    /// The span in which the acquisition runs.
    pub(crate) fn span(&self) -> Span {
        self.span.clone()
    }

    pub(crate) const fn has_ended(&self) -> bool {
        self.ended
    }

    /// The acquisition ended at `now`.
    pub(crate) fn end(&mut self, now: Timestamp, outcome: &Outcome<'_>) {
        self.ended = true;
        let elapsed = now.since(self.started);
        let name = match outcome {
            Outcome::Granted(_) => "granted",
            Outcome::Held(..) if self.waits => "timeout",
            Outcome::Held(..) => "held",
            Outcome::Failed(_) => "failed",
        };
        self.record(name, elapsed);

        let keys = self.keys;
        let _entered = self.span.enter();
        match outcome {
            Outcome::Granted(token) => {
                self.span.record("token", token.get());
                super::debug!(key = %keys, token = token.get(), ?elapsed, "acquired");
            }
            Outcome::Held(contended_key, held) => {
                contended(held.reason);
                let keys = contended_key.map_or(keys, |key| Keys(std::slice::from_ref(key)));
                let reason = held.reason;
                super::debug!(key = %keys, outcome = name, %reason, ?elapsed, "not acquired");
            }
            Outcome::Failed(error) => failed("acquire", keys.0.first(), error),
        }
    }

    /// Records the outcome in the span and in the metrics.
    fn record(&self, outcome: &'static str, elapsed: Duration) {
        self.span.record("outcome", outcome);
        self.span.record("elapsed", tracing::field::debug(elapsed));

        macro_rules! count_and_wait {
            ($outcome:literal) => {
                (series!(ACQUISITIONS, "outcome" => $outcome), series!(WAIT, "outcome" => $outcome))
            };
        }
        let (count, wait) = match outcome {
            "granted" => count_and_wait!("granted"),
            "held" => count_and_wait!("held"),
            "timeout" => count_and_wait!("timeout"),
            "failed" => count_and_wait!("failed"),
            _ => count_and_wait!("cancelled"),
        };

        emit::count(count);
        emit::seconds(wait, elapsed);
        if let Some(family) = self.family {
            emit::count_labeled(&metric::FAMILY_ACQUISITIONS, &[family, outcome]);
        }
    }
}

fn contended(reason: ContentionReason) {
    let series = match reason {
        ContentionReason::Lease => series!(CONTENTION, "reason" => "lease"),
        ContentionReason::Queue => series!(CONTENTION, "reason" => "queue"),
        // A quarantine is an outage, and reported as a failure.
        ContentionReason::Quarantine => return,
    };
    emit::count(series);
}

impl Drop for AcquisitionReport<'_> {
    fn drop(&mut self) {
        if self.ended {
            return;
        }

        let elapsed = self.clock.now().since(self.started);
        self.record("cancelled", elapsed);
        let _entered = self.span.enter();
        super::debug!(key = %self.keys, ?elapsed, "acquisition cancelled");
    }
}
