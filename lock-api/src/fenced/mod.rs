//! Resources that refuse a holder whose lease is over: the last line of defence, and the only exact
//! one.
//!
//! A lease expires, and a holder can be paused between its last check of the clock and its write.
//! What makes that harmless is a resource that compares fencing tokens itself. It must do so on
//! *read and write*. If only writes are checked, an update can be lost: the new holder reads, the
//! stale one writes, and the new one overwrites that. So every access raises the fence, which is
//! the greatest token that the resource has seen. A read raises it, too.
//!
//! Holders that share a key, with read locks or permits, don't refuse each other, so they can't
//! write. After a writer's access the resource refuses older shared holders, and after the access
//! of a shared holder it refuses older writers.
//!
//! [`FencedStore`] is such a resource: a key-value store. [`FenceGate`] is the comparison without a
//! store, for a resource of your own. In SQL, the comparison is a `WHERE` clause, as the
//! `fenced_sql` example shows.

mod gate;

use std::fmt;

use async_trait::async_trait;

pub use gate::{Admission, Fence, FenceGate};

use crate::{Result, value::check_length};

/// What a fenced resource answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a refused access did nothing"]
pub enum FencedAccess<T> {
    /// The fence was the newest: this is the result.
    Done(T),
    /// The resource has seen a newer lease: nothing was read or written.
    Stale(StaleFence),
}

impl<T> FencedAccess<T> {
    /// Turns [`Stale`](Self::Stale) into an error, for a caller who can't go on without the result.
    ///
    /// # Errors
    /// [`LeaseLost`](crate::ErrorKind::LeaseLost) if the fence was stale.
    pub fn or_lost(self) -> Result<T> {
        match self {
            Self::Done(value) => Ok(value),
            Self::Stale(stale) => Err(stale.into()),
        }
    }
}

/// A fence that came too late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StaleFence {
    /// The token that was shown.
    pub shown: crate::FencingToken,
    /// The newest token that the resource has seen.
    pub newest: crate::FencingToken,
}

impl fmt::Display for StaleFence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "stale fence: token {} after {} was seen", self.shown, self.newest)
    }
}

impl std::error::Error for StaleFence {}

impl From<StaleFence> for crate::Error {
    fn from(stale: StaleFence) -> Self {
        Self::new(crate::ErrorKind::LeaseLost, crate::Effect::None, stale.to_string())
    }
}

/// A key-value store that takes part in fencing: every access shows the fence of the lease it is
/// made under.
///
/// Values are bytes, names any text of 1 to 512 bytes. The store should live where the data lives;
/// it is independent of the backend that grants the leases.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
/// use leasehold::{Locker, fenced::{FencedAccess, FencedStore}};
/// use leasehold_memory::{FencedMemory, MemoryBackend};
///
/// let locker = Locker::new(MemoryBackend::new());
/// let stock = FencedMemory::new();
///
/// let first = locker.lock("stock").keep_alive().await?;
/// let stale = first.fence();
/// first.finish().await?;
///
/// let second = locker.lock("stock").keep_alive().await?;
/// assert_eq!(stock.read("apples", second.fence()).await?, FencedAccess::Done(None));
/// assert!(matches!(stock.write("apples", stale, b"10").await?, FencedAccess::Stale(_)));
/// assert_eq!(stock.write("apples", second.fence(), b"9").await?, FencedAccess::Done(()));
/// second.finish().await?;
/// # Ok(()) }
/// ```
// With `track_caller` here, the testkit's store can name its caller also behind a `dyn`.
#[async_trait]
pub trait FencedStore: fmt::Debug + Send + Sync + 'static {
    /// Reads a value and raises the fence to this one.
    ///
    /// # Errors
    /// The store failed, or refused the token as implausibly great.
    #[track_caller]
    async fn read(&self, name: &str, fence: Fence) -> Result<FencedAccess<Option<Vec<u8>>>>;

    /// Writes a value and raises the fence to this one.
    ///
    /// # Errors
    /// [`Invalid`](crate::ErrorKind::Invalid) if others may hold the key too, as
    /// [`Fence::for_writing`] says; else as [`read`](Self::read). If the effect is unknown, the
    /// value may have been written.
    #[track_caller]
    async fn write(&self, name: &str, fence: Fence, value: &[u8]) -> Result<FencedAccess<()>>;

    /// Removes a value; the fence stays.
    ///
    /// # Errors
    /// As [`write`](Self::write).
    #[track_caller]
    async fn remove(&self, name: &str, fence: Fence) -> Result<FencedAccess<()>>;
}

/// Checks the name of a value.
///
/// # Errors
/// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) if it is empty or longer than 512 bytes.
pub fn checked_name(name: &str) -> Result<&str> {
    check_length("name", name, 1..=512)?;
    Ok(name)
}
