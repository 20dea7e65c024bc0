//! Converts the server's time of a grant to the waiter's local clock.
//!
//! A waiter can learn of its grant from a pub/sub message, which may have been delayed. The lease's
//! validity must count from the grant, not from the arrival of the message.

use std::time::Duration;

use leasehold::{Timestamp, backend::ServerClock};

use super::push::PushedGrant;

const MILLION: u128 = 1_000_000;

/// A reading of both clocks, taken from the waiter's last call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Anchor {
    /// The local time at which the call was sent, which is not later than its execution.
    pub(crate) sent: Timestamp,
    /// The server's time when it executed the call, in µs.
    pub(crate) server_time: u64,
    /// The server's epoch at that time.
    pub(crate) epoch_id: String,
}

impl Anchor {
    /// Returns a local time that is certainly not after the grant, whose message arrived at
    /// `received`. `None` if the grant can't be compared with this anchor.
    pub(crate) fn local_time_of(
        &self,
        grant: &PushedGrant,
        received: Timestamp,
    ) -> Option<Timestamp> {
        // Another epoch may be on another server, with another clock.
        if grant.epoch_id != self.epoch_id {
            return None;
        }
        // At the anchor, the waiter was still waiting. So an earlier grant was over by then, or the
        // server's clock has stepped back.
        let elapsed_micros = grant.granted_at.checked_sub(self.server_time)?;

        // At least as much time has passed on the local clock, less the drift between the two.
        let elapsed_nanos = u128::from(elapsed_micros) * 1_000;
        let min_nanos = elapsed_nanos * (MILLION - u128::from(ServerClock::DRIFT_PPM)) / MILLION;
        let min_elapsed = Duration::from_nanos(u64::try_from(min_nanos).unwrap_or(u64::MAX));
        Some((self.sent + min_elapsed).min(received))
    }
}

#[cfg(test)]
mod tests {
    use leasehold::{FencingToken, Ttl};

    use super::*;

    /// The server's time at the anchor, in µs.
    const ANCHOR_TIME: u64 = 50_000_000;

    fn anchor() -> Anchor {
        Anchor { sent: local_ms(1_000), server_time: ANCHOR_TIME, epoch_id: "here".to_owned() }
    }

    fn local_ms(millis: u64) -> Timestamp {
        Timestamp::from_nanos(millis * 1_000_000)
    }

    fn grant_at(granted_at: u64, epoch_id: &str) -> PushedGrant {
        PushedGrant {
            token: FencingToken::new(1).unwrap(),
            ttl: Ttl::MIN,
            granted_at,
            epoch_id: epoch_id.to_owned(),
        }
    }

    #[test]
    fn delayed_grant_message_counts_from_the_time_of_the_grant() {
        // 100 ms after the anchor, of which 1 ms is deducted for drift.
        let grant = grant_at(ANCHOR_TIME + 100_000, "here");
        assert_eq!(anchor().local_time_of(&grant, local_ms(60_000)), Some(local_ms(1_099)));
    }

    #[test]
    fn a_fast_server_clock_never_puts_the_grant_after_its_receipt() {
        let grant = grant_at(ANCHOR_TIME + 10_000_000, "here");
        assert_eq!(anchor().local_time_of(&grant, local_ms(1_500)), Some(local_ms(1_500)));
    }

    #[test]
    fn grant_before_the_anchor_or_from_another_epoch_is_ignored() {
        assert_eq!(
            anchor().local_time_of(&grant_at(ANCHOR_TIME + 100_000, "there"), local_ms(60_000)),
            None
        );
        assert_eq!(
            anchor().local_time_of(&grant_at(ANCHOR_TIME - 1, "here"), local_ms(60_000)),
            None
        );
    }
}
