//! Notices steps of the server's wall clock.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::{Clock, Timestamp, backend::RevocationListeners, mutex::Mutex, observe};

/// Clock differences below this are treated as rounding errors.
const STEP_TOLERANCE: Duration = Duration::from_millis(10);
/// How often the clocks are compared.
const COMPARISON_INTERVAL: Duration = Duration::from_millis(100);

/// Detects steps in a server's clock by comparing it with the local clock.
///
/// A backend feeds it the server time, in microseconds, from responses on all connections. After a
/// failover, leases expire by the new server's clock, so skew between the two servers also counts
/// as a step.
#[derive(Debug, Default)]
pub struct ServerClock {
    last: Mutex<Option<Reading>>,
    /// When the next comparison is due, in ns of our clock.
    due: AtomicU64,
}

/// A reading of the server's clock: it showed `server` at some instant between `sent` and
/// `received`.
#[derive(Clone, Copy, Debug)]
struct Reading {
    sent: Timestamp,
    received: Timestamp,
    server: u64,
}

/// By how much the server's clock stepped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// By at most this. Leases end that much sooner than their holders expect.
    Forward(Duration),
    /// By at least this. Leases last that much longer.
    Back(Duration),
}

impl ServerClock {
    /// The tolerated drift between the server and local clocks, in parts per million. Anything
    /// larger counts as a step.
    pub const DRIFT_PPM: u32 = 10_000;

    /// Claims the next comparison for the call that was sent at `sent`, if one is due. Only one
    /// caller in each interval gets `true`.
    fn claim_comparison(&self, sent: Timestamp) -> bool {
        let due = self.due.load(Ordering::Relaxed);
        let next = (sent + COMPARISON_INTERVAL).as_nanos();
        sent.as_nanos() >= due
            && self.due.compare_exchange(due, next, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// Records the server time from the response to a request sent at `sent`.
    ///
    /// Any step is logged and counted in the metrics. A forward step makes leases expire early, so
    /// it is also reported to `holders`.
    pub fn compare(
        &self,
        sent: Timestamp,
        clock: &dyn Clock,
        server: u64,
        holders: &RevocationListeners,
    ) {
        if !self.claim_comparison(sent) {
            return;
        }
        let Some(step) = self.record(sent, clock.now(), server) else { return };

        observe::backend::clock_stepped(matches!(step, Step::Forward(_)));
        match step {
            Step::Forward(by) => {
                observe::warn!(
                    ?by,
                    "the server's clock stepped forward: leases expire early, so two processes may hold one key. Check its time synchronization, unless this machine was paused or restored"
                );
                holders.notify_clock_stepped(by, sent);
            }
            Step::Back(by) => observe::warn!(
                ?by,
                "the server's clock stepped back: leases expire late. Check its time synchronization"
            ),
        }
    }

    /// Returns a lower bound on the server's time at `now`, assuming that it has not stepped back.
    ///
    /// Returns `None` before the first response.
    #[must_use]
    pub fn certainly(&self, now: Timestamp) -> Option<u64> {
        let last = *self.last.lock();
        let elapsed = min_server_elapsed(now.since(last?.received)).as_micros();
        Some(last?.server.saturating_add(elapsed.try_into().unwrap_or(u64::MAX)))
    }

    /// Compares a response with the last one. Responses may be seen out of order, and one that is
    /// older than the last is ignored.
    fn record(&self, sent: Timestamp, received: Timestamp, server: u64) -> Option<Step> {
        let reading = Reading { sent, received, server };
        let mut last = self.last.lock();
        let before = last.replace(reading)?;

        if sent < before.received {
            *last = Some(before);
            return None;
        }

        step(before, reading)
    }
}

/// The step between two readings, if the server's clock has advanced by more or by less than our
/// own clock, the round trips and the drift can explain.
fn step(before: Reading, after: Reading) -> Option<Step> {
    let max = after.received.since(before.sent);
    let max = max + max * ServerClock::DRIFT_PPM / 1_000_000 + STEP_TOLERANCE;
    let min = min_server_elapsed(after.sent.since(before.received));

    if after.server < before.server {
        let back = Duration::from_micros(before.server - after.server);
        let step = back.saturating_add(min);
        return (step > STEP_TOLERANCE).then_some(Step::Back(step));
    }

    let elapsed = Duration::from_micros(after.server - before.server);
    if elapsed > max {
        Some(Step::Forward(elapsed.saturating_sub(min)))
    } else if elapsed < min {
        Some(Step::Back(min - elapsed))
    } else {
        None
    }
}

/// The least time that passes on the server's clock while `elapsed` passes on ours.
fn min_server_elapsed(elapsed: Duration) -> Duration {
    (elapsed - elapsed * ServerClock::DRIFT_PPM / 1_000_000).saturating_sub(STEP_TOLERANCE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_ms(millis: u64) -> Timestamp {
        Timestamp::from_nanos(millis * 1_000_000)
    }

    /// Records a server time of 50 s, and then `server_micros` after `elapsed_ms` of local time.
    fn detect_step(server_micros: u64, elapsed_ms: u64) -> Option<Step> {
        let clock = ServerClock::default();
        assert_eq!(clock.record(at_ms(1_000), at_ms(1_002), 50_000_000), None);
        clock.record(at_ms(1_000 + elapsed_ms), at_ms(1_002 + elapsed_ms), server_micros)
    }

    #[test]
    fn record_reports_no_step_for_drift() {
        assert_eq!(detect_step(51_000_000, 1_000), None);
        assert_eq!(detect_step(51_009_000, 1_000), None);
        assert_eq!(detect_step(50_991_000, 1_000), None);
    }

    #[test]
    fn record_reports_direction_and_size_of_a_step() {
        // A forward step must never be underestimated.
        let forward = detect_step(50_000_000 + 61_000_000, 1_000);
        assert!(matches!(forward, Some(Step::Forward(by)) if by >= Duration::from_secs(60)));

        let back = detect_step(0, 1_000);
        assert!(matches!(back, Some(Step::Back(by)) if by > Duration::from_secs(50)));

        let stopped = detect_step(50_000_000, 1_000);
        assert!(matches!(stopped, Some(Step::Back(by)) if by > Duration::from_millis(900)));
    }

    #[test]
    fn certainly_extrapolates_from_the_last_response() {
        let clock = ServerClock::default();
        assert_eq!(clock.certainly(at_ms(1_000)), None);

        clock.record(at_ms(1_000), at_ms(1_002), 50_000_000);
        assert_eq!(clock.certainly(at_ms(1_002)), Some(50_000_000));
        // One minute later, less the allowance for drift.
        assert_eq!(clock.certainly(at_ms(61_002)), Some(50_000_000 + 59_390_000));
    }

    #[test]
    fn record_reports_no_step_for_slow_or_reordered_response() {
        let clock = ServerClock::default();
        assert_eq!(clock.record(at_ms(1_000), at_ms(3_000), 52_000_000), None);
        assert_eq!(clock.record(at_ms(1_500), at_ms(3_100), 50_500_000), None);
        assert_eq!(clock.record(at_ms(3_050), at_ms(3_060), 52_050_000), None);
    }
}
