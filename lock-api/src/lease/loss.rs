//! Why a lease ended early.

use std::{error::Error as StdError, fmt};

use crate::{Effect, Error, ErrorKind, LockKey, Ttl};

/// Why a lease ended before it was released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
pub enum Loss {
    /// It ran out on the holder's own clock: no extension was confirmed in time.
    Expired,
    /// The backend said that the lease is over.
    Refused,
    /// An administrator revoked it. Or the server lost it with its data, and granted the key again.
    Revoked,
    /// The locker was shut down, and its guard was still alive near the end of the shutdown's
    /// timeout.
    Shutdown,
    /// The backend's server was out of reach before its replicas had confirmed the lease. One of
    /// them may take over without it.
    Unconfirmed,
}

impl Loss {
    /// A short name, fit for a metric's label.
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

    /// The loss in words. `fixed_ttl` is the ttl of a lease that was not renewed automatically.
    pub(crate) fn explain(self, fixed_ttl: Option<Ttl>) -> String {
        match fixed_ttl.filter(|_| self == Self::Expired) {
            Some(ttl) => {
                format!("{self}, and was not renewed: ask for `keep_alive`, or a ttl above {ttl}")
            }
            None => self.to_string(),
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
                "the server is out of reach, and its replicas may not have the lease"
            }
        })
    }
}

impl StdError for Loss {}

/// For work that was stopped because of the loss.
impl From<Loss> for Error {
    fn from(loss: Loss) -> Self {
        // The work may be done in part.
        Self::new(ErrorKind::LeaseLost, Effect::Unknown, loss.to_string())
    }
}

/// For the loss that [`LeaseSet::lost`](crate::LeaseSet::lost) returns.
impl From<(LockKey, Loss)> for Error {
    fn from((key, loss): (LockKey, Loss)) -> Self {
        Self::from(loss).with_key(&key)
    }
}
