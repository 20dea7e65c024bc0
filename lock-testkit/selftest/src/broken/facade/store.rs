//! The resource that the lock protects.

use leasehold::{__internal::Mutex, FencingToken};

/// A resource that refuses a token which is older than one that it has seen.
#[derive(Debug, Default)]
pub(super) struct Store(Mutex<Option<FencingToken>>);

impl Store {
    /// Writes, and returns whether a write with an older token went through. With `fenced` none
    /// does, because it is refused.
    pub(super) fn write(&self, token: FencingToken, fenced: bool) -> bool {
        let mut newest = self.0.lock();
        let stale = newest.is_some_and(|newest| token < newest);
        *newest = (*newest).max(Some(token));
        stale && !fenced
    }
}
