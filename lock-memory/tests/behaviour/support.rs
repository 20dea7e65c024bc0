//! Shared helpers that build requests and unwrap outcomes.

use std::time::Duration;

use leasehold::{
    Clock as _, Holder, LeaseId, Limit, LockBackend as _, LockKey, Mode, Result, Timestamp, Ttl,
    VirtualClock,
    backend::{Acquire, AcquireRequest, Grant, TryAcquire},
};
use leasehold_memory::MemoryBackend;
use tokio::task::JoinHandle;

pub(crate) fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The instant this many seconds after the origin.
pub(crate) fn at(seconds: u64) -> Timestamp {
    Timestamp::ORIGIN + secs(seconds)
}

pub(crate) fn ttl_secs(seconds: u64) -> Ttl {
    Ttl::new(secs(seconds)).unwrap()
}

pub(crate) fn key(name: &str) -> LockKey {
    LockKey::new(name).unwrap()
}

pub(crate) fn id(number: u8) -> LeaseId {
    LeaseId::from_bytes([number; 16])
}

pub(crate) fn shared(limit: u32) -> Mode {
    let limit = Limit::new(limit).unwrap();
    Mode::Shared { limit }
}

/// An exclusive request for the key `k`, with lease id `number` and a TTL of 10 s.
pub(crate) fn exclusive_request(number: u8) -> AcquireRequest {
    let holder = Holder::new(format!("worker-{number}")).unwrap();
    AcquireRequest::new(key("k"), id(number), ttl_secs(10)).with_holder(holder)
}

/// Like [`exclusive_request`], but for `permits` of a semaphore.
pub(crate) fn shared_request(number: u8, limit: u32, permits: u32) -> AcquireRequest {
    exclusive_request(number).with_mode(shared(limit), permits).unwrap()
}

pub(crate) fn read_request(number: u8) -> AcquireRequest {
    exclusive_request(number).with_mode(Mode::READ, 1).unwrap()
}

#[track_caller]
pub(crate) fn expect_granted(outcome: &TryAcquire) -> Grant {
    match outcome {
        TryAcquire::Granted(grant) => *grant,
        TryAcquire::Held(held) => panic!("held: {held}"),
    }
}

#[track_caller]
pub(crate) fn expect_acquired(outcome: &Acquire) -> Grant {
    match outcome {
        Acquire::Granted(grant) => *grant,
        Acquire::TimedOut(held) => panic!("timed out: {held}"),
    }
}

pub(crate) fn spawn_acquire(
    backend: &MemoryBackend,
    request: AcquireRequest,
    deadline: Timestamp,
) -> JoinHandle<Result<Acquire>> {
    let backend = backend.clone();
    tokio::spawn(async move { backend.acquire(&request, deadline).await })
}

/// Asserts that the task finishes without time advancing, and returns its outcome.
pub(crate) async fn expect_finished(
    clock: &VirtualClock,
    task: JoinHandle<Result<Acquire>>,
) -> Result<Acquire> {
    clock.settle().await;
    assert!(task.is_finished(), "the task is still waiting at {}", clock.now());
    task.await.unwrap()
}
