//! The server's response to one operation. Durations are in microseconds.
//!
//! Fields and variants with `#[serde(skip)]` don't come from the server. The pipeline's worker adds
//! them before it passes the response to the caller.

use std::time::Duration;

use leasehold::{
    Contention, ContentionReason, Error, FencingToken, Holder, Timestamp, Ttl, backend::Grant,
};
use serde::Deserialize;

use super::query::{Claim, Summary};
use crate::{FailoverCause, pause::Pause};

/// The response to one operation.
///
/// A *quarantine* is the time after a failover in which the server refuses all new locks, because
/// it may have lost leases.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Response {
    /// A request has got its lease.
    Granted(Granted),
    /// A request was refused or queued.
    Held(Held),
    /// Nothing was done, since another transaction has locked one of the operation's keys.
    Busy,
    /// The lease id was used before, or has a lease with other terms.
    IdReused,
    /// The key's semaphore is in use with this other limit.
    LimitMismatch(u32),
    /// Whether the operation has had its full effect: it has found its lease live, restored its
    /// minimum hold, or deleted all expired rows.
    Done(bool),
    /// How many leases a revocation has ended.
    Revoked(usize),
    /// A health check has found no failover on record, and this much of a quarantine left.
    #[serde(rename = "quarantine")]
    HealthWithoutFailover(u64),
    /// A health check has found a failover on record.
    #[serde(rename = "failover")]
    HealthAfterFailover {
        /// How much of the quarantine is left.
        quarantine: u64,
        cause: FailoverCause,
        /// The time since the failover.
        elapsed: u64,
        /// The server's [`MAX_TTL_WAIT`](crate::pause::MAX_TTL_WAIT). Schema version 4 has none.
        max_ttl_wait: Option<u64>,
    },
    /// The leases and waiters of an inspected key.
    Claims(Vec<Claim>),
    Summary(Summary),
    /// The keys of a listing, each with its leases and waiters.
    Page(Vec<(String, Vec<Claim>)>),
    /// The response to a query or a revocation, while this much of a quarantine was left.
    #[serde(skip)]
    InQuarantine(Box<Self>, Duration),
    /// The connection that an idle process had kept has failed at its first use. The pipeline may
    /// repeat the operation on a new one.
    #[serde(skip)]
    StaleConnection(Error),
}

impl Response {
    /// For an operation on a lease: whether it has got or changed that lease.
    pub(crate) const fn is_success(&self) -> bool {
        matches!(self, Self::Granted(_) | Self::Done(true))
    }

    /// For an operation on a lease: whether that lease was gone.
    pub(crate) const fn has_found_no_lease(&self) -> bool {
        matches!(self, Self::Done(false))
    }

    /// Wraps the response in [`InQuarantine`](Self::InQuarantine) if there is a quarantine, and if
    /// lost leases could make the response wrong.
    pub(crate) fn with_quarantine(self, quarantine: Duration) -> Self {
        let reports_leases =
            matches!(self, Self::Revoked(_) | Self::Claims(_) | Self::Summary(_) | Self::Page(_));
        if reports_leases && !quarantine.is_zero() {
            Self::InQuarantine(Box::new(self), quarantine)
        } else {
            self
        }
    }
}

/// The output of [`Holder::encode`], which the server stores and returns as it is.
pub(super) type EncodedHolder = String;

/// A fencing token that is validated while it is deserialized.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "u64")]
pub(super) struct Token(pub(super) FencingToken);

impl TryFrom<u64> for Token {
    type Error = Error;

    fn try_from(number: u64) -> leasehold::Result<Self> {
        number.try_into().map(Self)
    }
}

/// A lease that the server has granted.
#[derive(Debug, Deserialize)]
pub(crate) struct Granted {
    token: Token,
    /// How long before the operation the lease began. A waiter's lease begins when the server
    /// reserves the key for it, and the waiter only learns of that with its next request.
    age: u64,
    /// When the batch was sent. The lease counts from here rather than from the call, so that a
    /// wait for the connection does not shorten it.
    #[serde(skip, default = "origin")]
    pub(crate) sent: Timestamp,
}

/// The placeholder for [`Granted::sent`], since serde needs a function.
const fn origin() -> Timestamp {
    Timestamp::ORIGIN
}

impl Granted {
    pub(crate) const fn age(&self) -> Duration {
        Duration::from_micros(self.age)
    }

    /// Places the lease, which was requested with this `ttl`, on this process's clock.
    pub(crate) fn grant(&self, ttl: Ttl) -> Grant {
        let since = self.sent.before(self.age());
        let until = (self.sent + ttl.get()).before(self.age());

        // `since` can't precede the clock's origin. For an older lease, the TTL shrinks instead.
        let ttl = Ttl::new(until.since(since)).unwrap_or(Ttl::MIN);
        Grant { token: self.token.0, ttl, since }
    }
}

/// Why a request has not got its lease, and where it stands if it waits.
#[derive(Debug, Deserialize)]
pub(crate) struct Held {
    reason: Reason,
    /// The time until the first blocking lease or the quarantine ends.
    retry_after: Option<u64>,
    /// The holders of the first few blocking leases.
    holders: Option<Vec<EncodedHolder>>,
    /// The age of the first blocking lease. Only for a try, and for a waiter that gives up.
    held_for: Option<u64>,
    /// How many waiters are ahead of this one, counted up to 300. `None` if it is not queued.
    pub(crate) ahead: Option<u16>,
    /// Whether a waiter has kept its place in the queue, as opposed to getting a new one.
    #[serde(default)]
    pub(crate) kept: bool,
    /// Set if the quarantine has refused a request of the batch.
    #[serde(skip)]
    pub(crate) quarantine_details: Option<Box<Pause>>,
    #[serde(skip)]
    pub(crate) was_receiving_notifications: bool,
    /// Whether the session of a [stale connection](Response::StaleConnection) was terminated, so
    /// that an earlier copy of this request can no longer be granted.
    #[serde(skip)]
    pub(crate) has_stale_session_ended: bool,
}

impl Held {
    pub(crate) const fn is_quarantine(&self) -> bool {
        matches!(self.reason, Reason::Quarantine)
    }

    pub(crate) const fn is_queued(&self) -> bool {
        self.ahead.is_some()
    }
}

/// [`ContentionReason`] as the server writes it.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Reason {
    Lease,
    Queue,
    Quarantine,
}

impl From<Held> for Contention {
    fn from(held: Held) -> Self {
        let holders = held.holders.iter().flatten().map(|holder| Holder::decode(holder));
        Self {
            reason: match held.reason {
                Reason::Lease => ContentionReason::Lease,
                Reason::Queue => ContentionReason::Queue,
                Reason::Quarantine => ContentionReason::Quarantine,
            },
            retry_after: held.retry_after.map(Duration::from_micros),
            held_for: held.held_for.map(Duration::from_micros),
            holders: holders.filter(|holder| *holder != Holder::anonymous()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The grant of a lease with a TTL of 30 s, which was 3 s old when the request was `sent`.
    fn grant_sent_at(sent: Timestamp) -> Grant {
        let granted: Granted = serde_json::from_str(r#"{"token":1,"age":3000000}"#).unwrap();
        Granted { sent, ..granted }.grant(Ttl::new(SECOND * 30).unwrap())
    }

    #[test]
    fn grant_older_than_clock_origin_keeps_its_expiry() {
        let after_origin = grant_sent_at(Timestamp::ORIGIN + SECOND * 5);
        assert_eq!(after_origin.since, Timestamp::ORIGIN + SECOND * 2);
        assert_eq!(after_origin.ttl.get(), SECOND * 30);

        let before_origin = grant_sent_at(Timestamp::ORIGIN + SECOND);
        assert_eq!(before_origin.since, Timestamp::ORIGIN);
        assert_eq!(before_origin.ttl.get(), SECOND * 28);
    }
}
