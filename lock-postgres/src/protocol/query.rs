//! The state of a key in the responses to `inspect`, `list` and `summary`, and its conversion into
//! the public types. Durations are in microseconds.

use std::time::Duration;

use leasehold::{Holder, KeyState, KeySummary, LeaseInfo, Limit, Mode, WaiterInfo};
use serde::Deserialize;

use super::{
    EXCLUSIVE_LIMIT,
    response::{EncodedHolder, Token},
};

/// One request on one key, which is a lease or a waiter. The SQL function `leasehold.show` writes
/// this JSON.
#[derive(Debug, Deserialize)]
pub(crate) struct Claim {
    /// A value of the SQL enum `leasehold.state`.
    state: String,
    /// Who has made the request, even if it is still waiting.
    holder: EncodedHolder,
    /// The mode, encoded as described at [`EXCLUSIVE_LIMIT`].
    lim: Option<u32>,
    permits: u32,
    token: Token,
    /// The time until the lease ends.
    remaining: u64,
    /// The time since the lease or the wait began.
    age: u64,
}

impl Claim {
    fn is_waiter(&self) -> bool {
        self.state == "waiting"
    }

    /// Whether the lease is over, and only its minimum hold still blocks the key.
    fn is_released(&self) -> bool {
        self.state == "released"
    }

    fn mode(&self) -> Mode {
        match self.lim {
            None => Mode::READ,
            Some(EXCLUSIVE_LIMIT) => Mode::Exclusive,
            // No client stores an invalid limit. The fallback only avoids an error type.
            Some(limit) => {
                Limit::new(limit).map_or(Mode::Exclusive, |limit| Mode::Shared { limit })
            }
        }
    }

    fn to_lease(&self) -> LeaseInfo {
        LeaseInfo {
            holder: Holder::decode(&self.holder),
            mode: self.mode(),
            permits: self.permits,
            token: self.token.0,
            remaining: Duration::from_micros(self.remaining),
            age: Duration::from_micros(self.age),
            released: self.is_released(),
        }
    }

    fn to_waiter(&self) -> WaiterInfo {
        WaiterInfo {
            holder: Holder::decode(&self.holder),
            mode: self.mode(),
            permits: self.permits,
            waited: Duration::from_micros(self.age),
        }
    }
}

/// Separates the claims of a key into its leases and its waiters.
pub(crate) fn key_state(claims: &[Claim]) -> KeyState {
    let mut state = KeyState::default();
    for claim in claims {
        if claim.is_waiter() {
            state.waiters.push(claim.to_waiter());
        } else {
            state.leases.push(claim.to_lease());
        }
    }
    state
}

/// The result of the SQL function `leasehold.summary`. SQL aggregates over no rows are null, so
/// every field is optional.
#[derive(Debug, Deserialize)]
pub(crate) struct Summary {
    /// The exclusive lease, as a list of one.
    exclusive: Option<Vec<Claim>>,
    /// The permits of all shared leases.
    permits: Option<u64>,
    /// The limit of permits that is in use on the key.
    lim: Option<u32>,
}

impl From<Summary> for KeySummary {
    fn from(stored: Summary) -> Self {
        let mut summary = Self::default();
        summary.exclusive = stored.exclusive.unwrap_or_default().first().map(Claim::to_lease);
        summary.permits = stored.permits.unwrap_or(0);
        summary.limit = stored.lim.and_then(|limit| Limit::new(limit).ok());
        summary
    }
}
