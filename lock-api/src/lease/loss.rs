//! Why a lease ended early.

use std::{error::Error as StdError, fmt};

use crate::{Effect, Error, ErrorKind, LockKey, Ttl};

/// Why a holder can no longer rely on its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
pub enum Loss {
    /// The lease expired on the holder's clock, because no extension was confirmed in time.
    Expired,
    /// The backend reported that the lease has ended.
    Refused,
    /// An administrator revoked the lease, or the server lost its data and may have granted the key
    /// again.
    Revoked,
    /// The locker was shut down, and the guard still existed shortly before the shutdown timeout.
    /// The key stays locked until the guard is dropped.
    Shutdown,
    /// The holder has lost contact with the server, and a failover or restart may lose the lease.
    ///
    /// On Redis, the next primary may not know yet that it must wait for the lease. On a
    /// PostgreSQL server that has had a standby, the lease got no confirmation for five minutes, or
    /// for `failover_wait` if that is longer.
    Unconfirmed,
}

impl Loss {
    /// Returns a short name that is suitable as a metric label.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Refused => "refused",
            Self::Revoked => "revoked",
            Self::Shutdown => "shutdown",
            Self::Unconfirmed => "unconfirmed",
        }
    }

    /// Describes the loss and its likely cause. `fixed_ttl` is the TTL of a lease that was not
    /// renewed automatically.
    pub(crate) fn explain(self, fixed_ttl: Option<Ttl>) -> String {
        match (self, fixed_ttl) {
            (Self::Expired, Some(ttl)) => {
                format!(
                    "{self}, and was not renewed: remove its `ttl` of {ttl}, or add `keep_alive()`"
                )
            }
            (Self::Expired, None) => format!(
                "{self}: the server was unreachable, this process was paused, or renewal was off or had reached `max_lifetime`"
            ),
            (Self::Refused, _) => format!(
                "{self}: it was revoked or deleted, or the server lost data or its clock jumped"
            ),
            (Self::Revoked, _) => {
                format!("{self}: by an operator, or because the server lost its data")
            }
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "the lease ran out",
            Self::Refused => "the backend says that the lease is over",
            Self::Revoked => "the lease was revoked",
            Self::Shutdown => "the locker was shut down",
            Self::Unconfirmed => {
                "the server is out of reach, and a failover or restart may lose the lease"
            }
        })
    }
}

impl StdError for Loss {}

/// Creates a [`LeaseLost`](ErrorKind::LeaseLost) error for work that was interrupted by the loss.
impl From<Loss> for Error {
    fn from(loss: Loss) -> Self {
        // The work may be done in part.
        Self::new(ErrorKind::LeaseLost, Effect::Unknown, loss.explain(None))
    }
}

/// Creates a [`LeaseLost`](ErrorKind::LeaseLost) error from the output of
/// [`LeaseSet::lost`](crate::LeaseSet::lost).
impl From<(LockKey, Loss)> for Error {
    fn from((key, loss): (LockKey, Loss)) -> Self {
        Self::from(loss).with_key(&key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_names_a_likely_cause() {
        let message = Error::from(Loss::Expired).to_string();
        assert!(message.starts_with("the lease ran out: ") && message.contains("unreachable"));
    }
}
