//! Converts the server's time of a handoff to the waiter's local clock.

use std::time::Duration;

use leasehold::{Timestamp, backend::ServerClock};

use super::push::Granted;

/// Relates the two clocks. The server's clock showed `server` when it executed a call that was sent
/// at the local instant `sent`, so `sent` is not later than that moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Anchor {
    pub(crate) sent: Timestamp,
    pub(crate) server: u64,
    pub(crate) epoch_id: String,
}

impl Anchor {
    /// Returns a local instant that is certainly not after the grant, whose message arrived at
    /// `received`. `None` if the two can't be compared.
    ///
    /// The grant came `at − server` after the anchor on the server's clock. On the local clock, at
    /// least that time has passed, less the drift.
    ///
    /// A grant from before the anchor is not used: at the anchor the waiter was still waiting, so
    /// that lease was over, or the server's clock has stepped back. A grant of another epoch may
    /// have another clock.
    pub(crate) fn since(&self, grant: &Granted, received: Timestamp) -> Option<Timestamp> {
        if grant.epoch_id != self.epoch_id || grant.at < self.server {
            return None;
        }

        let elapsed = u128::from(grant.at - self.server) * 1_000;
        let min_elapsed = elapsed * u128::from(1_000_000 - ServerClock::DRIFT_PPM) / 1_000_000;
        let min_elapsed = Duration::from_nanos(u64::try_from(min_elapsed).unwrap_or(u64::MAX));
        Some((self.sent + min_elapsed).min(received))
    }
}

#[cfg(test)]
mod tests {
    use leasehold::{FencingToken, Ttl};

    use super::*;

    fn anchor() -> Anchor {
        Anchor { sent: at(1_000), server: 50_000_000, epoch_id: "here".to_owned() }
    }

    fn at(millis: u64) -> Timestamp {
        Timestamp::from_nanos(millis * 1_000_000)
    }

    fn grant_at(server: u64, epoch_id: &str) -> Granted {
        Granted {
            token: FencingToken::new(1).unwrap(),
            ttl: Ttl::MIN,
            at: server,
            epoch_id: epoch_id.to_owned(),
        }
    }

    #[test]
    fn delayed_grant_message_counts_from_the_time_of_the_grant() {
        // 100 ms after the anchor, of which 1 ms is deducted for drift.
        let grant = grant_at(50_000_000 + 100_000, "here");
        assert_eq!(anchor().since(&grant, at(60_000)), Some(at(1_099)));
    }

    #[test]
    fn a_fast_server_clock_never_puts_the_grant_after_its_receipt() {
        let grant = grant_at(50_000_000 + 10_000_000, "here");
        assert_eq!(anchor().since(&grant, at(1_500)), Some(at(1_500)));
    }

    #[test]
    fn grant_before_the_anchor_or_from_another_epoch_is_ignored() {
        assert_eq!(anchor().since(&grant_at(50_100_000, "there"), at(60_000)), None);
        assert_eq!(anchor().since(&grant_at(49_999_999, "here"), at(60_000)), None);
    }
}
