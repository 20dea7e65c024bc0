//! Many readers or one writer: two modes of the leases of one key.

use crate::{IntoLockKey, LockRequest, Locker, Mode};

impl Locker {
    /// Creates a request for a read lock, which is shared with other readers and excludes writers.
    ///
    /// Each reader has its own lease, so a crashed reader blocks writers only for its TTL or
    /// minimum hold. To prevent writer starvation, new readers queue behind a waiting writer. A
    /// task that requests a second read lock on the same key can therefore block on itself, unless
    /// it uses a [`ReentrantScope`](crate::ReentrantScope).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let one = locker.read("doc:9").await?;
    /// let another = locker.read("doc:9").await?;
    /// assert!(locker.write("doc:9").try_acquire().await?.is_none());
    /// one.finish().await?;
    /// another.finish().await?;
    ///
    /// let writer = locker.write("doc:9").label("editor").await?;
    /// assert!(locker.read("doc:9").try_acquire().await?.is_none());
    /// writer.finish().await?;
    /// # Ok(()) }
    /// ```
    pub fn read(&self, key: impl IntoLockKey) -> LockRequest {
        self.lock(key).mode(Mode::READ)
    }

    /// Creates a request for a write lock, which excludes [readers](Self::read) and other writers.
    ///
    /// This is an alias for [`lock`](Self::lock). When you have finished writing,
    /// [`downgrade`](crate::Guard::downgrade) admits readers while still excluding writers:
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// use leasehold::Downgrade;
    ///
    /// let mut document = locker.write("doc:9").await?;
    /// assert_eq!(document.downgrade().await?, Downgrade::Downgraded);
    ///
    /// let reader = locker.read("doc:9").await?;
    /// assert!(locker.write("doc:9").try_acquire().await?.is_none());
    /// reader.finish().await?;
    /// document.finish().await?;
    /// # Ok(()) }
    /// ```
    pub fn write(&self, key: impl IntoLockKey) -> LockRequest {
        self.lock(key)
    }
}
