//! A lock on its way to another process.

use std::{fmt, str::FromStr, time::Duration};

use super::hex;
use crate::{Error, LeaseId, LockKey, Ttl};

/// The version of the text form.
const VERSION: &str = "lh1";

/// A lock on its way to another process: [`Guard::detach`](crate::Guard::detach) makes it, and
/// [`Locker::resume`](crate::Locker::resume) takes the lock with it, once.
///
/// Send it as text ([`Display`](fmt::Display) and [`FromStr`]), or with the feature `serde` as a
/// field of your message. The text has only letters, digits and dots, so it needs no quoting in a
/// url or a shell. Whoever has it can take the lock: keep it out of logs. [`Debug`](fmt::Debug)
/// does not show the secret.
///
/// Dropping it releases nothing: the key stays locked until the lease runs out.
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

    /// What is locked.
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

    fn read(text: &str) -> Option<Self> {
        let parts: Vec<_> = text.split('.').collect();
        let [VERSION, key, hold, id] = parts[..] else { return None };

        let key = LockKey::new(String::from_utf8(hex::decode(key)?).ok()?).ok()?;
        let read = Self { key, id: LeaseId::from_hex(id)?, hold: hold.parse().ok()? };
        (read.hold() <= Ttl::MAX.get()).then_some(read)
    }
}

/// The id comes last and has a fixed length, so that a text that was cut off is never read.
impl fmt::Display for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = hex::encode(self.key.as_bytes());
        write!(f, "{VERSION}.{key}.{}.{}", self.hold, self.id.expose_hex())
    }
}

/// White space around the text is ignored.
impl FromStr for Handover {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Self::read(text.trim()).ok_or_else(|| {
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
