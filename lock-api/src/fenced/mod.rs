//! Fencing: resources that reject a holder whose lease has been superseded.
//!
//! A process can pause between checking its lease and writing, and the lease can expire in the
//! meantime. The only complete protection is a resource that compares fencing tokens itself.
//!
//! The resource must check *both reads and writes*. Otherwise an update can be lost: the new holder
//! reads, the stale holder writes, and the new holder overwrites that write. Every access therefore
//! raises the fence, which is the greatest token that the resource has seen.
//!
//! Holders of read locks or semaphore permits do not fence each other out, so they may not write.
//! An access by a writer fences out older shared holders, and an access by a shared holder fences
//! out older writers.
//!
//! [`FencedStore`] is a key-value store that follows these rules, and [`FenceGate`] implements them
//! for your own resource. In SQL, use a `WHERE` clause, as in the `fenced_sql` example.

mod gate;

use std::fmt;

use async_trait::async_trait;

pub use gate::{Admission, Fence, FenceGate};

use crate::{Result, value::check_length};

/// The result of accessing a fenced resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a refused access did nothing"]
pub enum FencedAccess<T> {
    /// The fence was current, and the access produced this value.
    Done(T),
    /// The resource has seen a newer lease, so nothing was read or written.
    Stale(StaleFence),
}

impl<T> FencedAccess<T> {
    /// Returns the value, or converts [`Stale`](Self::Stale) into an error.
    ///
    /// # Errors
    ///
    /// Returns [`LeaseLost`](crate::ErrorKind::LeaseLost) if the fence was stale.
    pub fn or_lost(self) -> Result<T> {
        match self {
            Self::Done(value) => Ok(value),
            Self::Stale(stale) => Err(stale.into()),
        }
    }
}

/// The error for a fence that a newer one has superseded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StaleFence {
    /// The token that was presented.
    pub shown: crate::FencingToken,
    /// The token that superseded it.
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

/// A key-value store that checks the caller's fence on every access.
///
/// Values are byte strings, and names are any text of 1 to 512 bytes. The store is independent of
/// the lock backend, and should be located with your data.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
/// use leasehold::{Locker, fenced::{FencedAccess, FencedStore}};
/// use leasehold_memory::{FencedMemory, MemoryBackend};
///
/// let locker = Locker::new(MemoryBackend::new());
/// let stock = FencedMemory::new();
///
/// let first = locker.lock("stock").await?;
/// let stale = first.fence();
/// first.finish().await?;
///
/// let second = locker.lock("stock").await?;
/// assert_eq!(stock.read("apples", second.fence()).await?, FencedAccess::Done(None));
/// assert!(matches!(stock.write("apples", stale, b"10").await?, FencedAccess::Stale(_)));
/// assert_eq!(stock.write("apples", second.fence(), b"9").await?, FencedAccess::Done(()));
///
/// // The write is valid even if the lease has ended since, so don't fail with `finish`.
/// drop(second);
/// # Ok(()) }
/// ```
// With `track_caller` here, the testkit's store can name its caller also behind a `dyn`.
#[async_trait]
pub trait FencedStore: fmt::Debug + Send + Sync + 'static {
    /// Reads a value, and raises its fence to `fence`.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails, or rejects the token as implausibly large.
    #[track_caller]
    async fn read(&self, name: &str, fence: Fence) -> Result<FencedAccess<Option<Vec<u8>>>>;

    /// Writes a value, and raises its fence to `fence`.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if the fence is shared (see
    /// [`Fence::for_writing`]), and otherwise fails like [`read`](Self::read). If the effect is
    /// unknown, the value may have been written.
    #[track_caller]
    async fn write(&self, name: &str, fence: Fence, value: &[u8]) -> Result<FencedAccess<()>>;

    /// Removes a value, but keeps its fence.
    ///
    /// # Errors
    ///
    /// See [`write`](Self::write).
    #[track_caller]
    async fn remove(&self, name: &str, fence: Fence) -> Result<FencedAccess<()>>;
}

/// Validates the name of a stored value.
///
/// # Errors
///
/// Returns [`Invalid`](crate::ErrorKind::Invalid) if the name is empty or longer than 512 bytes.
pub fn checked_name(name: &str) -> Result<&str> {
    check_length("name", name, 1..=512)?;
    Ok(name)
}
