//! The credential that transfers a lock to another process, and its string format.

use std::{fmt, str::FromStr, time::Duration};

use super::hex;
use crate::{Error, LeaseId, LockKey, Ttl};

/// The version of the text form.
const VERSION: &str = "lh1";

/// A single-use credential that transfers a lock to another process.
///
/// Create one with [`Guard::detach`](crate::Guard::detach), and redeem it with
/// [`Locker::resume`](crate::Locker::resume).
///
/// Send it as a string using [`Display`](fmt::Display) and [`FromStr`], or as a message field with
/// the `serde` feature. The string contains only letters, digits and dots, so it needs no escaping
/// in a URL or shell.
///
/// **Keep it out of logs**, because anyone who has it can take the lock. The [`Debug`](fmt::Debug)
/// output omits the secret.
///
/// Dropping a handover does not release the lock. The key stays locked until the lease has expired
/// and any minimum hold has passed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(try_from = "String", into = "String")
)]
#[must_use = "unless it is resumed, the key stays locked until the lease runs out"]
pub struct Handover {
    key: LockKey,
    id: LeaseId,
    /// What was left of the minimum hold, in µs.
    hold: u64,
}

impl Handover {
    pub(crate) fn new(key: LockKey, id: LeaseId, hold: Duration) -> Self {
        let hold = u64::try_from(hold.as_nanos().div_ceil(1_000)).unwrap_or(u64::MAX);
        Self { key, id, hold }
    }

    /// Returns the locked key.
    #[must_use]
    pub const fn key(&self) -> &LockKey {
        &self.key
    }

    pub(crate) const fn id(&self) -> LeaseId {
        self.id
    }

    /// What was left of the minimum hold when the lease was detached.
    pub(crate) const fn hold(&self) -> Duration {
        Duration::from_micros(self.hold)
    }

    fn parse(text: &str) -> Option<Self> {
        let parts: Vec<_> = text.split('.').collect();
        let [VERSION, key, hold, id] = parts[..] else { return None };

        let key = LockKey::new(String::from_utf8(hex::decode(key)?).ok()?).ok()?;
        let handover = Self { key, id: LeaseId::from_hex(id)?, hold: hold.parse().ok()? };
        (handover.hold() <= Ttl::MAX.get()).then_some(handover)
    }
}

/// The ID comes last and has a fixed length, so a truncated string never parses.
impl fmt::Display for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = hex::encode(self.key.as_bytes());
        write!(f, "{VERSION}.{key}.{}.{}", self.hold, self.id.expose_hex())
    }
}

/// Surrounding whitespace is ignored.
impl FromStr for Handover {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Self::parse(text.trim()).ok_or_else(|| {
            let value = format!("{} bytes, not shown", text.len());
            let bound = "the whole text that `Guard::detach` gave (`lh1.` and three more parts)";
            Error::invalid("handover", value, bound)
        })
    }
}

impl TryFrom<String> for Handover {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        text.parse()
    }
}

impl From<Handover> for String {
    fn from(handover: Handover) -> Self {
        handover.to_string()
    }
}
