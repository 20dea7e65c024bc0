//! Clock tolerances, and the bounds on expiries that follow from them.

/// The tolerance for differences between the backend's clock and the recorder's.
///
/// The default is [`EXACT`](Self::EXACT), which only suits a virtual clock. See the [module
/// documentation](crate::history#checking-a-real-server) for values that suit a real server.
///
/// While the recorder's clock advances by `d`, the backend's advances by at least
/// `(1 − rate)·d − jitter` and at most `(1 + rate)·d + jitter`. In addition, a lease may outlive
/// its TTL by up to `resolution`. [`Slack::span`] computes the resulting bounds on an expiry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Slack {
    /// The maximum drift between the clocks, in parts per million (500 is 0.05%).
    pub rate_ppm: u32,
    /// The maximum jitter or step of the backend's clock, in nanoseconds.
    pub jitter_ns: u64,
    /// The backend's expiry resolution: how long a lease may outlive its TTL, in nanoseconds.
    pub resolution_ns: u64,
}

/// An inclusive range of nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span {
    /// The lower bound.
    pub lo: i64,
    /// The upper bound.
    pub hi: i64,
}

/// The minimum lifetime of an offer, unless the TTL is shorter. Without this bound, any waiter
/// could have missed its turn, and FIFO order could never be checked.
const MIN_OFFER_NS: u64 = 1_000_000_000;

impl Slack {
    /// No tolerance: the backend and the recorder share one exact clock, as in virtual time.
    pub const EXACT: Self = Self { rate_ppm: 0, jitter_ns: 0, resolution_ns: 0 };

    /// Returns `true` if this is [`EXACT`](Self::EXACT).
    #[must_use]
    pub fn is_exact(&self) -> bool {
        *self == Self::EXACT
    }

    /// Creates the slack for a backend that shares the recorder's clock, but expires leases up to
    /// `micros` microseconds late.
    #[must_use]
    pub fn late_by_micros(micros: u64) -> Self {
        Self { resolution_ns: micros.saturating_mul(1_000), ..Self::EXACT }
    }

    /// Returns how long after its grant or renewal a lease with this TTL may expire.
    ///
    /// The bounds are `(ttl − jitter)/(1 + rate)`, but at least 1 ns, and
    /// `(ttl + jitter + resolution)/(1 − rate)`.
    #[must_use]
    pub fn span(&self, ttl_ns: u64) -> Span {
        let ttl = i128::from(ttl_ns);
        let jitter = i128::from(self.jitter_ns);
        let resolution = i128::from(self.resolution_ns);
        let rate = i128::from(self.rate_ppm.min(999_999));

        // Round outwards: `lo` down and `hi` up.
        let lo = self.min_elapsed(ttl).max(1);
        let scaled = (ttl + jitter + resolution) * 1_000_000;
        let hi = -((-scaled).div_euclid(1_000_000 - rate));
        Span { lo: clamp_time(lo), hi: clamp_time(hi.max(lo)) }
    }

    /// Returns how long after its grant an offer may expire, or `None` if that is the same as for a
    /// full lease.
    pub(crate) fn offer(&self, ttl_ns: u64) -> Option<Span> {
        let lo = self.span(MIN_OFFER_NS).lo;
        let lease = self.span(ttl_ns);
        (!self.is_exact() && lo < lease.lo).then_some(Span { lo, ..lease })
    }

    /// Returns the shortest time that a wait of `wait_ns` may take on the recorder's clock.
    ///
    /// Unlike the lifetime of a lease, this can be zero, because the backend's clock may step.
    #[must_use]
    pub fn shortest_wait(&self, wait_ns: u64) -> u64 {
        let shortest = self.min_elapsed(i128::from(wait_ns)).max(0);
        u64::try_from(shortest).unwrap_or(u64::MAX).min(wait_ns)
    }

    /// Returns the minimum time that passes on the recorder's clock while `span` passes on the
    /// backend's. It is negative if `span` is shorter than the jitter.
    fn min_elapsed(&self, span: i128) -> i128 {
        let rate = i128::from(self.rate_ppm.min(999_999));
        ((span - i128::from(self.jitter_ns)) * 1_000_000).div_euclid(1_000_000 + rate)
    }

    /// Returns how long after an `inspect` a lease may expire, given its reported remaining TTL.
    /// That value may have been rounded by the resolution.
    #[must_use]
    pub fn remaining(&self, remaining_ns: u64) -> Span {
        let span = self.span(remaining_ns);
        let resolution = clamp_time(i128::from(self.resolution_ns));
        Span { lo: (span.lo - resolution).max(1), hi: span.hi }
    }
}

/// Keeps times far below the limits of `i64`, so that a sum of a few times cannot overflow.
fn clamp_time(value: i128) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX).min(i64::MAX / 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_slack_gives_exact_bounds() {
        assert_eq!(Slack::EXACT.span(1_500), Span { lo: 1_500, hi: 1_500 });
        assert_eq!(Slack::EXACT.remaining(3), Span { lo: 3, hi: 3 });
    }

    #[test]
    fn jitter_can_shorten_a_wait_to_zero_but_not_a_lease() {
        let slack = Slack { jitter_ns: 20, ..Slack::EXACT };
        assert_eq!((slack.shortest_wait(20), slack.span(20).lo), (0, 1));
        assert_eq!((slack.shortest_wait(25), Slack::EXACT.shortest_wait(25)), (5, 25));
        assert_eq!(Slack::EXACT.shortest_wait(u64::MAX), u64::MAX);
    }

    #[test]
    fn bounds_are_rounded_outwards() {
        let slack = Slack { rate_ppm: 500_000, jitter_ns: 1, resolution_ns: 2 };
        assert_eq!(slack.span(10), Span { lo: 6, hi: 26 });
        assert_eq!(slack.span(1), Span { lo: 1, hi: 8 });
        assert_eq!(Slack::EXACT.span(u64::MAX).hi, i64::MAX / 8);
    }
}
