//! The TTLs that cases use, and the ways in which they let time pass.
//!
//! On a virtual clock, a case advances time itself and can check exact instants. Otherwise it
//! sleeps, and allows for the backend's expiry resolution and clock drift.

use std::{
    fmt,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::atomic::Ordering,
    thread,
    time::Duration,
};

use futures::FutureExt as _;
use leasehold::{Capabilities, Capability, Clock, Timestamp, Ttl, VirtualClock};

use super::{Trial, ttl};
use crate::suite::TestTime;

/// A TTL that outlives any case on any machine, unless the backend's expiry resolution is coarse.
pub(crate) const LONG_TTL: Duration = Duration::from_secs(60);

/// How long a request may be in flight, and so how long a backend must remember a released id.
pub(crate) const MAX_TRANSIT: Duration = Duration::from_secs(4);

/// The minimum short TTL, as a multiple of the backend's expiry resolution.
const RESOLUTIONS_PER_TTL: u32 = 4;

/// A timestamp with a sequence number, which orders events that happen at the same instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    instant: Timestamp,
    sequence: u64,
}

impl Moment {
    pub(crate) const NEVER: Self = Self { instant: Timestamp::MAX, sequence: u64::MAX };

    /// Returns the moment that precedes all events at `instant`.
    pub(crate) const fn at(instant: Timestamp) -> Self {
        Self { instant, sequence: 0 }
    }
}

/// Chooses the long TTL: at least forty short TTLs, unless that exceeds the backend's maximum.
pub(super) fn long_ttl_for(capabilities: &Capabilities) -> Ttl {
    let long =
        LONG_TTL.max(capabilities.expiry_resolution().saturating_mul(RESOLUTIONS_PER_TTL * 40));
    ttl(long.min(capabilities.longest_ttl().unwrap_or(Ttl::MAX).get()))
}

/// Returns whether `clock` is independent of real time, like a virtual clock or tokio's paused one.
pub(crate) fn is_simulated(clock: &dyn Clock) -> bool {
    let before = clock.now();
    thread::park_timeout(Duration::from_micros(50));
    clock.now() == before
}

impl Trial {
    /// Returns the longest TTL that the backend grants.
    pub(crate) const fn max_ttl(&self) -> Ttl {
        self.max_ttl
    }

    /// Returns a TTL that outlives the case.
    pub(crate) const fn long_ttl(&self) -> Ttl {
        self.long_ttl
    }

    /// Returns a TTL that a case can wait out. Its odd value on a virtual clock exposes rounding.
    pub(crate) fn short_ttl(&self) -> Ttl {
        let short = match self.time {
            TestTime::Virtual(_) => Duration::from_micros(1_234_567),
            TestTime::Real => Duration::from_millis(120),
        };
        ttl(short.max(self.resolution() * RESOLUTIONS_PER_TTL).min(self.long_ttl().get() / 13))
    }

    /// Yields doubling TTLs, for a case that must act before a short lease expires.
    ///
    /// An attempt that was too late proves nothing, so the case retries with the next TTL. If it
    /// exhausts the iterator, it fails as too slow.
    pub(crate) fn growing_ttls(&self) -> impl Iterator<Item = Ttl> + Send {
        let first = self.short_ttl().get();
        let max = self.long_ttl().get() / 3;
        let ttls = (0..8).map(move |doublings| ttl(max.min(first * (1 << doublings))));

        ttls.chain(std::iter::from_fn(move || {
            self.fail_as_too_slow(format_args!("a few calls take longer than a lease of {max:?}"));
            None
        }))
    }

    /// Fails the case because it ran out of time, or marks it as not applicable if it is excused.
    pub(crate) fn fail_as_too_slow(&self, why: fmt::Arguments<'_>) {
        assert!(
            self.may_be_slow,
            "the backend or the machine is too slow for this case: {why}. \
             `Running::with_slow_case` excuses a case by its name"
        );
        self.require::<()>("a faster backend, and the fixture excuses it", None);
    }

    /// Runs a check that is only valid for `limit`, such as the TTL of its leases. A failure after
    /// that time is reported as slowness instead of as a bug.
    pub(crate) async fn with_time_limit(
        &self,
        limit: Duration,
        check: impl Future<Output = ()> + Send,
    ) {
        let start = self.now();
        let Err(panic) = AssertUnwindSafe(check).catch_unwind().await else { return };

        let elapsed = self.now().since(start);
        if elapsed < limit * 19 / 20 {
            resume_unwind(panic);
        }
        self.fail_as_too_slow(format_args!("it took {elapsed:?}, and must end within {limit:?}"));
    }

    /// Returns whether a lease requested at `since` may have expired, allowing for 5% clock drift.
    pub(crate) fn may_have_expired(&self, since: Timestamp, ttl: Ttl) -> bool {
        self.now() >= since + ttl.get() * 19 / 20
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.backend.runtime().now()
    }

    /// Returns a moment that is later than all those returned before.
    pub(crate) fn moment(&self) -> Moment {
        Moment {
            instant: self.now(),
            sequence: self.moment_count.fetch_add(1, Ordering::Relaxed) + 1,
        }
    }

    /// Returns how long the backend may take to grant a free key to a waiter.
    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns how soon a release should wake a waiter of another client.
    pub(crate) fn wake_up_limit(&self) -> Duration {
        self.wake_up_limit.unwrap_or(self.timeout)
    }

    /// Returns a deadline that no case reaches.
    pub(crate) fn far_deadline(&self) -> Timestamp {
        self.now() + LONG_TTL.max(self.long_ttl.get())
    }

    pub(crate) const fn is_virtual(&self) -> bool {
        matches!(self.time, TestTime::Virtual(_))
    }

    pub(crate) fn resolution(&self) -> Duration {
        self.backend.capabilities().expiry_resolution()
    }

    /// Advances a virtual clock by exactly `length`. In real time, only returns `false`.
    pub(crate) async fn advance_clock(&self, length: Duration) -> bool {
        match &self.time {
            TestTime::Virtual(clock) => clock.advance(length).await,
            TestTime::Real => return false,
        }
        true
    }

    /// Like [`advance_clock`](Self::advance_clock), but in one jump, so that periodic tasks don't
    /// run for every interval of a long duration.
    pub(crate) async fn jump_clock(&self, length: Duration) -> bool {
        let TestTime::Virtual(clock) = &self.time else { return false };
        clock.settle().await;
        clock.jump_to(self.now() + length);
        clock.settle().await;
        true
    }

    /// Returns whether hours can pass instantly, as on a virtual clock or tokio's paused one.
    pub(crate) const fn has_simulated_time(&self) -> bool {
        self.has_simulated_time
    }

    /// Sleeps for `length` on the client's clock, with no allowance for the backend's.
    pub(crate) async fn sleep(&self, length: Duration) {
        self.sleep_until(self.now() + length).await;
    }

    /// Waits until an existing lease with a TTL of `length` has certainly expired.
    pub(crate) async fn wait_out(&self, length: Duration) {
        if !self.advance_clock(length + self.resolution()).await {
            self.backend.runtime().sleep(length + self.slack(length)).await;
        }
    }

    /// Returns how late a TTL of `length` may expire, due to resolution and a slower server clock.
    pub(crate) fn slack(&self, length: Duration) -> Duration {
        self.resolution() + length / 20 + Duration::from_millis(2)
    }

    pub(crate) async fn sleep_until(&self, instant: Timestamp) {
        if !self.advance_clock(instant.since(self.now())).await {
            self.backend.runtime().sleep_until(instant).await;
        }
    }

    /// Returns the virtual clock, if the backend's expiries and grants happen at exact instants.
    pub(crate) fn exact_clock(&self) -> Option<&VirtualClock> {
        match &self.time {
            TestTime::Virtual(clock) if self.resolution().is_zero() && self.is_prompt() => {
                Some(clock)
            }
            _ => None,
        }
    }

    /// Returns whether a queued waiter, if there can be one, is granted a free key without delay.
    fn is_prompt(&self) -> bool {
        self.timeout.is_zero() || !self.has(Capability::Queue)
    }

    /// Runs all tasks that can make progress without time passing. In real time, yields once.
    pub(crate) async fn settle(&self) {
        match &self.time {
            TestTime::Virtual(clock) => loop {
                clock.settle().await;
                // The clock does not see a task that blocks its thread.
                if std::sync::Arc::strong_count(&self.active_polls) == 1 {
                    break;
                }
                thread::yield_now();
            },
            TestTime::Real => tokio::task::yield_now().await,
        }
    }

    /// Like [`settle`](Self::settle), but in real time sleeps for a round trip to a local server.
    pub(crate) async fn settle_briefly(&self) {
        match &self.time {
            TestTime::Virtual(_) => self.settle().await,
            TestTime::Real => self.backend.runtime().sleep(Duration::from_millis(1)).await,
        }
    }

    /// Like [`settle`](Self::settle), but in real time sleeps for much longer than a typical call.
    pub(crate) async fn settle_fully(&self) {
        match &self.time {
            TestTime::Virtual(_) => self.settle().await,
            TestTime::Real => self.backend.runtime().sleep(Duration::from_millis(200)).await,
        }
    }

    /// Lets a few milliseconds pass between the iterations of a polling loop.
    pub(crate) async fn tick(&self) {
        match &self.time {
            TestTime::Virtual(clock) => clock.advance(Duration::from_millis(10)).await,
            TestTime::Real => self.backend.runtime().sleep(Duration::from_millis(3)).await,
        }
    }
}
