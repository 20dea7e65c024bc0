//! Making tokens, and granting leases.

use leasehold::{FencingToken, Timestamp, backend::Grant};

use super::{
    State, WakeUp,
    lease::{Claim, Lease},
};

const FIRST_TOKEN: FencingToken = match FencingToken::new(1) {
    Some(token) => token,
    None => panic!("1 is not 0"),
};

/// The token of a lease that is granted now: the clock in µs, or the last token plus one if that is
/// greater.
pub(super) fn mint(now: Timestamp, last: Option<FencingToken>) -> FencingToken {
    let next = last.map_or(1, |last| last.get().saturating_add(1));
    FencingToken::new(next.max(now.as_nanos() / 1_000)).unwrap_or(FIRST_TOKEN)
}

/// The instant from which on the clock in µs is greater than this token.
pub(super) const fn clock_passes_at(token: FencingToken) -> Timestamp {
    Timestamp::from_nanos(token.get().saturating_add(1).saturating_mul(1_000))
}

impl State {
    pub(super) fn grant(&mut self, now: Timestamp, claim: Claim) -> Grant {
        self.grant_with(now, claim, mint(now, self.last_token))
    }

    /// Turns the claim into a lease. The claim must fit beside the live leases, and `token` must be
    /// greater than the last one.
    pub(super) fn grant_with(
        &mut self,
        now: Timestamp,
        claim: Claim,
        token: FencingToken,
    ) -> Grant {
        self.leases.purge(now);
        self.last_token = Some(token);

        let lease = Lease::new(now, claim, token);
        let grant = lease.grant();
        self.leases.push(lease);
        grant
    }

    /// Removes expired leases, and grants waiters in FIFO order until one conflicts.
    ///
    /// Waiters whose deadline has passed are removed instead. Call this at the time that
    /// [`next_wake`](Self::next_wake) returns.
    pub fn tick(&mut self, now: Timestamp) -> Vec<WakeUp> {
        self.leases.purge(now);

        let mut granted = Vec::new();
        while let Some(first) = self.queue.first() {
            let in_time = first.is_waiting(now);
            if in_time && !self.leases.admits(now, first.claim.mode, first.claim.permits) {
                break;
            }

            let Some(waiter) = self.queue.pop() else {
                break;
            };
            let id = waiter.claim.id;
            if in_time {
                let grant = self.grant(now, waiter.claim);
                granted.push(WakeUp { id, grant });
            } else {
                self.tombstones.bury(now, id);
            }
        }
        granted
    }
}
