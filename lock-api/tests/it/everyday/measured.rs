//! What the futures of the library take: measured here, held by a test, and shown by the
//! benchmarks.
#![expect(clippy::large_futures, reason = "they are what is measured")]

use leasehold::{Locker, Result, with_lock};

/// The most that a lock may add: room for an acquisition on its way, or for a lease that is
/// watched.
pub(crate) const LOCK: usize = 3 * 1024;

/// A body that keeps this many bytes over an await.
pub(crate) async fn body<const SIZE: usize>() -> Result<u8> {
    let buffer = [1; SIZE];
    tokio::task::yield_now().await;
    Ok(buffer[SIZE - 1])
}

#[with_lock(locker = locker, key = "1")]
async fn one<const SIZE: usize>(locker: &Locker) -> Result<u8> {
    body::<SIZE>().await
}

#[with_lock(locker = locker, key = "2")]
async fn two<const SIZE: usize>(locker: &Locker) -> Result<u8> {
    one::<SIZE>(locker).await
}

/// A body under three locks.
#[with_lock(locker = locker, key = "3")]
pub(crate) async fn three<const SIZE: usize>(locker: &Locker) -> Result<u8> {
    two::<SIZE>(locker).await
}

/// Each future that a program awaits, by name, with its size in bytes.
pub(crate) fn sizes(locker: &Locker) -> Vec<(&'static str, usize)> {
    let (scope, semaphore) = (locker.reentrant(), locker.semaphore("s", 4));
    let election = locker.election("e");
    vec![
        ("lock(…)", size_of_val(&locker.lock("a"))),
        ("acquire", size_of_val(&locker.acquire("a"))),
        ("try_acquire", size_of_val(&locker.try_acquire("a"))),
        ("with", size_of_val(&locker.with("a", async |_| body::<64>().await))),
        ("with, over 64 KiB", size_of_val(&locker.with("a", async |_| body::<0x10000>().await))),
        ("#[with_lock]", size_of_val(&one::<64>(locker))),
        ("#[with_lock] three times, over 64 KiB", size_of_val(&three::<0x10000>(locker))),
        ("acquire_all", size_of_val(&locker.acquire_all(["a", "b"]))),
        ("lock_all(…).with", size_of_val(&locker.lock_all(["a", "b"]).with(async |_| ()))),
        ("in a scope, acquire", size_of_val(&scope.acquire("a"))),
        ("in a scope, with", size_of_val(&scope.with("a", async |_| ()))),
        ("of a semaphore, acquire", size_of_val(&semaphore.acquire())),
        ("of an election, campaign", size_of_val(&election.campaign())),
        ("of an election, run", size_of_val(&election.run(async |_| body::<0x10000>().await))),
        ("of an election, lead", size_of_val(&election.lead(async |_| body::<0x10000>().await))),
        ("inspect", size_of_val(&locker.inspect("a"))),
        ("shutdown", size_of_val(&locker.shutdown(std::time::Duration::ZERO))),
    ]
}
