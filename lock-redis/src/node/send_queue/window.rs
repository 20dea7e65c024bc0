//! Flow control: limits how many operations of a connection are in flight.
//!
//! The limit, the size of the *window*, adapts to the latency, so that responses arrive in time
//! even if the server, the network or this process is slow.

use std::{ops::RangeInclusive, time::Duration};

/// The bounds on the window's size.
pub(super) const SIZES: RangeInclusive<usize> = 16..=512;

/// Up to this many operations in flight, latency reflects the network rather than the load.
pub(super) const MAX_LIGHT_LOAD: usize = *SIZES.start();

/// A server whose fastest response took longer than this counts as distant.
const MAX_NEARBY_LATENCY: Duration = Duration::from_millis(1);

/// How busy a connection is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Load {
    Light,
    Heavy,
}

impl Load {
    pub(super) const fn of(operations: usize) -> Self {
        if operations <= MAX_LIGHT_LOAD { Self::Light } else { Self::Heavy }
    }
}

#[derive(Debug)]
pub(super) struct Window {
    size: usize,
    pub(super) in_flight: usize,
    /// The shortest time that a response has taken.
    min_latency: Duration,
    /// How long a response takes under a light load. A smaller window would not shorten that.
    base_latency: Duration,
    /// The queueing delay that is acceptable even if the base latency is shorter.
    tolerated_delay: Duration,
}

impl Window {
    pub(super) fn new(size: usize, response_timeout: Duration) -> Self {
        Self {
            size,
            in_flight: 0,
            min_latency: Duration::MAX,
            base_latency: Duration::ZERO,
            tolerated_delay: response_timeout / 3,
        }
    }

    /// How many more operations may be sent now.
    pub(super) const fn room(&self) -> usize {
        self.size.saturating_sub(self.in_flight)
    }

    pub(super) const fn room_in_first_half(&self) -> usize {
        (self.size / 2).saturating_sub(self.in_flight)
    }

    pub(super) fn is_server_distant(&self) -> bool {
        self.min_latency > MAX_NEARBY_LATENCY
    }

    /// Whether sending this many operations would take longer than `limit`.
    pub(super) const fn takes_longer_than(&self, limit: Duration, operations: usize) -> bool {
        // Each window takes one round trip, so this tests `operations / size * latency > limit`.
        operations as u128 * self.base_latency.as_nanos() > limit.as_nanos() * self.size as u128
    }

    /// Records the response for `count` operations that were sent under `load`. The window grows if
    /// queueing has added little to the latency, and shrinks otherwise.
    pub(super) fn record_response(&mut self, count: usize, latency: Duration, load: Load) {
        self.in_flight -= count;
        self.min_latency = self.min_latency.min(latency);
        // Under a heavy load, the latency includes queueing, and so is only an upper bound.
        self.base_latency =
            if load == Load::Light { latency } else { self.base_latency.min(latency) };

        let queueing_delay = latency.saturating_sub(self.base_latency);
        let size = if queueing_delay < self.tolerated_delay.max(self.base_latency) {
            self.size + count
        } else {
            self.size.saturating_sub(count)
        };
        self.size = size.clamp(*SIZES.start(), *SIZES.end());
    }
}
