//! Tests the backend on real threads, and on tokio's paused time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{
    executor::block_on,
    future::{Either, select},
};
use leasehold::{
    KeyState, LeaseId, LockBackend, Release, Runtime, Timestamp,
    backend::{Acquire, AcquireRequest, TryAcquire},
};
use leasehold_memory::{MemoryBackend, state::Retention};

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn paused_tokio_time_drives_leases_and_waiters() {
    let backend = MemoryBackend::new();
    expect_granted(&backend.try_acquire(&exclusive_request(1)).await.unwrap());
    let start = backend.runtime().now();

    let late = backend.acquire(&exclusive_request(2), start + secs(4)).await.unwrap();
    assert!(matches!(late, Acquire::TimedOut(_)));
    let waited = backend.runtime().now().since(start);
    assert!((secs(4)..secs(5)).contains(&waited), "{waited:?}");

    expect_acquired(&backend.acquire(&exclusive_request(3), start + secs(60)).await.unwrap());
    let waited = backend.runtime().now().since(start);
    assert!((secs(9)..secs(11)).contains(&waited), "{waited:?}");
}

/// A resource that panics if two holders enter it concurrently.
#[derive(Default)]
struct CriticalSection {
    occupied: AtomicBool,
    entries: AtomicUsize,
}

impl CriticalSection {
    async fn enter(&self) {
        assert!(!self.occupied.swap(true, Ordering::SeqCst), "two holders overlap");
        tokio::task::yield_now().await;
        self.entries.fetch_add(1, Ordering::SeqCst);
        self.occupied.store(false, Ordering::SeqCst);
    }
}

/// Acquires the keys of `indices` in one request, and enters their sections. With `cancel`, drops
/// the request if it is still pending after one yield.
async fn lock_and_enter(
    backend: &MemoryBackend,
    indices: &[usize],
    sections: &[CriticalSection],
    cancel: bool,
) {
    let keys = indices.iter().map(|index| key(&format!("room-{index}")));
    let id = backend.runtime().lease_id();
    let request = AcquireRequest::for_keys(keys, id, ttl_secs(3600)).unwrap();

    let acquire = backend.acquire(&request, Timestamp::MAX);
    let outcome = if cancel {
        match select(acquire, Box::pin(tokio::task::yield_now())).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right(_) => return,
        }
    } else {
        acquire.await
    };
    expect_acquired(&outcome.unwrap());

    for index in indices {
        sections[*index].enter().await;
    }
    for key in request.keys() {
        backend.release(key, id).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn cancelled_and_multi_key_acquires_never_overlap_or_hang() {
    const KEYS: usize = 3;
    let backend = MemoryBackend::new();
    let sections: Arc<[CriticalSection]> = (0..KEYS).map(|_| CriticalSection::default()).collect();

    let tasks: Vec<_> = (0..8)
        .map(|worker| {
            let backend = backend.clone();
            let sections = Arc::clone(&sections);
            tokio::spawn(async move {
                for round in 0..300 {
                    let one = (worker + round) % KEYS;
                    // Multi-key requests are rare, since they don't queue and must overtake the
                    // waiters.
                    let other = (one + 1) % KEYS;
                    let is_multi_key = worker == 0 && round % 50 == 0;
                    let indices = if is_multi_key { vec![one, other] } else { vec![one] };
                    lock_and_enter(&backend, &indices, &sections, round % 3 == 0 && !is_multi_key)
                        .await;
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }

    for index in 0..KEYS {
        let state = backend.inspect(&key(&format!("room-{index}"))).await.unwrap();
        assert_eq!(state, KeyState::default());
        assert!(sections[index].entries.load(Ordering::SeqCst) > 0);
    }
}

/// Cleanup runs constantly here, since one thread keeps creating keys and the retention is zero.
#[test]
fn concurrent_cleanup_loses_no_lease() {
    let (runtime, clock) = Runtime::manual(1);
    let retention = Retention { time: Duration::ZERO, ids: 0 };
    let backend = MemoryBackend::with_retention(runtime, retention);
    let section = CriticalSection::default();
    let done = AtomicUsize::new(0);

    let contender = |index: u8| {
        for round in 0..20_000_u32 {
            let mut bytes = [index; 16];
            bytes[..4].copy_from_slice(&round.to_le_bytes());
            let request = AcquireRequest::new(key("k"), LeaseId::from_bytes(bytes), ttl_secs(3600));

            let outcome = block_on(backend.try_acquire(&request)).unwrap();
            if matches!(outcome, TryAcquire::Granted(_)) {
                assert!(!section.occupied.swap(true, Ordering::SeqCst), "two holders overlap");
                section.entries.fetch_add(1, Ordering::SeqCst);
                section.occupied.store(false, Ordering::SeqCst);
                let released = block_on(backend.release(&key("k"), request.id())).unwrap();
                assert_eq!(released, Release::Released, "a lease was lost");
            }
        }
        done.fetch_add(1, Ordering::SeqCst);
    };

    let trigger_cleanup = || {
        let mut number = 0;
        while done.load(Ordering::SeqCst) < 2 {
            number += 1;
            clock.jump_to(Timestamp::from_nanos(number * 10_000));
            // Each new key triggers the cleanup of old ones.
            let fresh = key(&format!("fresh-{number}"));
            block_on(backend.release(&fresh, id(9))).unwrap();
        }
    };

    std::thread::scope(|scope| {
        scope.spawn(|| contender(1));
        scope.spawn(|| contender(2));
        scope.spawn(trigger_cleanup);
    });
    assert!(section.entries.load(Ordering::SeqCst) > 1000);
}
