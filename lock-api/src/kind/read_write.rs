//! Many readers or one writer: two modes of the leases of one key.

use crate::{IntoLockKey, LockBackend, LockRequest, Locker, Mode};

impl<B: LockBackend + ?Sized> Locker<B> {
    /// Starts a request to read what `key` protects: beside other readers, never beside a writer.
    ///
    /// **By default the lease is not renewed**: add [`keep_alive`](LockRequest::keep_alive).
    ///
    /// Each reader has its own lease, so a crashed reader keeps writers out for its ttl at the
    /// most. A reader that comes after a waiting writer waits behind it, so that writers don't
    /// starve. Therefore a holder of a read lock that asks for a second one can wait for itself;
    /// see [`ReentrantScope`](crate::ReentrantScope).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// let one = locker.read("doc:9").keep_alive().await?;
    /// let another = locker.read("doc:9").keep_alive().await?;
    /// assert!(locker.write("doc:9").try_acquire().await?.is_none());
    /// one.finish().await?;
    /// another.finish().await?;
    ///
    /// let writer = locker.write("doc:9").label("editor").keep_alive().await?;
    /// assert!(locker.read("doc:9").try_acquire().await?.is_none());
    /// writer.finish().await?;
    /// # Ok(()) }
    /// ```
    pub fn read(&self, key: impl IntoLockKey) -> LockRequest<B> {
        self.lock(key).mode(Mode::READ)
    }

    /// Starts a request to write what `key` protects. It is [`lock`](Self::lock) by another name:
    /// it excludes [readers](Self::read) and all others who lock the key.
    ///
    /// A writer that from now on only reads can let other readers in, but no writer, with
    /// [`downgrade`](crate::Guard::downgrade):
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let locker = leasehold::Locker::new(leasehold_memory::MemoryBackend::new());
    /// use leasehold::Downgrade;
    ///
    /// let mut document = locker.write("doc:9").keep_alive().await?;
    /// assert_eq!(document.downgrade().await?, Downgrade::Downgraded);
    ///
    /// let reader = locker.read("doc:9").keep_alive().await?;
    /// assert!(locker.write("doc:9").try_acquire().await?.is_none());
    /// reader.finish().await?;
    /// document.finish().await?;
    /// # Ok(()) }
    /// ```
    pub fn write(&self, key: impl IntoLockKey) -> LockRequest<B> {
        self.lock(key)
    }
}
