//! Tests the delays of `Backoff`, and the `poll_acquire` functions that use them.

use std::{sync::Arc, time::Duration};

use leasehold::{
    Backoff, Clock as _, ErrorKind, LockBackend, LockKey, Runtime, Timestamp, Ttl,
    backend::{Acquire, AcquireRequest, poll_acquire_with, poll_acquire_woken},
    runtime::{Entropy, SeededEntropy},
};
use leasehold_memory::MemoryBackend;
use tokio::sync::Notify;

use crate::support::spawn;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Repeats one byte: 0 gives no jitter, and 255 nearly the maximum.
#[derive(Debug)]
struct ConstantEntropy(u8);

impl Entropy for ConstantEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(self.0);
    }
}

fn delays(policy: Backoff, entropy: &dyn Entropy, count: usize) -> Vec<Duration> {
    policy.delays(entropy).take(count).collect()
}

#[test]
fn delays_double_up_to_the_cap() {
    let policy = Backoff::new(ms(10), ms(70)).unwrap().with_jitter(0.0).unwrap();
    let expected = [10, 20, 40, 70, 70, 70].map(ms);
    assert_eq!(delays(policy, &ConstantEntropy(0), 6), expected);
}

#[test]
fn delays_grow_by_the_multiplier() {
    let policy = Backoff::new(ms(10), ms(1_000)).unwrap().with_jitter(0.0).unwrap();

    let flat = policy.with_multiplier(1.0).unwrap();
    assert_eq!(delays(flat, &ConstantEntropy(0), 3), [10, 10, 10].map(ms));

    let steep = policy.with_multiplier(10.0).unwrap();
    assert_eq!(delays(steep, &ConstantEntropy(0), 4), [10, 100, 1_000, 1_000].map(ms));
}

#[test]
fn jitter_shortens_delays_by_at_most_its_fraction() {
    let policy = Backoff::new(ms(100), ms(100)).unwrap();
    for (jitter, min) in [(0.0, ms(100)), (0.5, ms(50)), (1.0, ms(1))] {
        let policy = policy.with_jitter(jitter).unwrap();
        assert_eq!(delays(policy, &ConstantEntropy(0), 1), [ms(100)]);

        let shortest = delays(policy, &ConstantEntropy(255), 1)[0];
        assert!(shortest >= min && shortest <= min + ms(1), "{jitter}: {shortest:?}");

        let entropy = SeededEntropy::new(7);
        let random = delays(policy, &entropy, 200);
        assert!(random.iter().all(|delay| (min..=ms(100)).contains(delay)), "{jitter}");
        assert_eq!(random.iter().any(|delay| *delay != random[0]), jitter > 0.0, "{jitter}");
    }
}

#[test]
fn delays_are_at_least_one_millisecond() {
    let policy = Backoff::new(ms(1), ms(1)).unwrap().with_jitter(1.0).unwrap();
    assert_eq!(delays(policy, &ConstantEntropy(255), 3), [ms(1); 3]);
}

#[test]
fn with_attempts_limits_the_number_of_delays() {
    let policy = Backoff::default();
    for (attempts, count) in [(1, 0), (2, 1), (20, 19)] {
        let policy = policy.with_attempts(attempts).unwrap();
        assert_eq!(delays(policy, &ConstantEntropy(0), 100).len(), count);
    }
    assert_eq!(delays(policy, &ConstantEntropy(0), 100).len(), 100);
}

#[test]
fn delays_saturate_at_a_huge_cap() {
    let huge = Backoff::new(ms(1), Duration::MAX).unwrap().with_multiplier(100.0).unwrap();
    let last = huge.delays(&ConstantEntropy(0)).nth(300).unwrap();
    assert!(last > Duration::from_secs(u64::MAX / 2), "{last:?}");
}

#[test]
fn out_of_range_settings_are_rejected() {
    let assert_invalid = |result: leasehold::Result<Backoff>, expected: &str| {
        let error = result.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().starts_with(&format!("invalid {expected}")), "{error}");
    };
    let policy = Backoff::default();

    assert_invalid(Backoff::new(Duration::ZERO, ms(1)), "backoff.first: must be at least 1ms");
    assert_invalid(
        Backoff::new(ms(2), ms(1)),
        "backoff.cap: must be at least the first wait of 2ms",
    );
    for multiplier in [0.99, -1.0, 100.1, f64::NAN, f64::INFINITY] {
        assert_invalid(
            policy.with_multiplier(multiplier),
            "backoff.multiplier: must be from 1 to 100",
        );
    }
    for jitter in [-0.01, 1.01, f64::NAN] {
        assert_invalid(policy.with_jitter(jitter), "backoff.jitter: must be from 0 to 1");
    }
    assert_invalid(policy.with_attempts(0), "backoff.attempts: must be at least 1");
}

#[test]
fn same_seed_gives_same_delays() {
    let generate = |seed| delays(Backoff::default(), &SeededEntropy::new(seed), 20);
    assert_eq!(generate(1), generate(1));
    assert_ne!(generate(1), generate(2));
}

/// Returns a backend with a key that `id(1)` holds, and a second request for that key.
async fn contended_request(ttl: Ttl) -> (MemoryBackend, leasehold::VirtualClock, AcquireRequest) {
    let (runtime, clock) = Runtime::manual(7);
    let backend = MemoryBackend::with_runtime(runtime.with_entropy(Arc::new(ConstantEntropy(0))));
    let key = LockKey::new("k").unwrap();
    let request = |byte| AcquireRequest::new(key.clone(), id(byte), ttl);
    backend.try_acquire(&request(1)).await.unwrap();
    (backend, clock, request(2))
}

const fn id(byte: u8) -> leasehold::LeaseId {
    leasehold::LeaseId::from_bytes([byte; 16])
}

#[tokio::test]
async fn polling_ends_exactly_at_the_deadline() {
    let (backend, clock, request) = contended_request(Ttl::MAX).await;
    let deadline = clock.now() + ms(12_345);
    let polling = spawn(async move {
        let policy = Backoff::default();
        let outcome = poll_acquire_with(&backend, &request, deadline, &policy).await;
        (outcome.unwrap(), backend.runtime().now())
    });

    clock.advance(ms(12_344)).await;
    assert!(!polling.is_finished());

    clock.advance(ms(1)).await;
    let (outcome, ended) = polling.await.unwrap();
    assert!(matches!(outcome, Acquire::TimedOut(_)), "{outcome:?}");
    assert_eq!(ended, deadline);
}

#[tokio::test]
async fn polling_retries_when_the_lease_expires() {
    let ttl = Ttl::new(Duration::from_micros(1_003)).unwrap();
    let (backend, clock, request) = contended_request(ttl).await;
    let polling = spawn(async move {
        let slow = Backoff::new(Duration::from_secs(60), Duration::from_secs(60)).unwrap();
        let outcome = poll_acquire_with(&backend, &request, Timestamp::MAX, &slow).await;
        (outcome.unwrap(), backend.runtime().now())
    });

    clock.advance(Duration::from_secs(1)).await;
    let (outcome, ended) = polling.await.unwrap();
    assert!(matches!(outcome, Acquire::Granted(_)), "{outcome:?}");
    assert_eq!(ended, Timestamp::ORIGIN + ttl.get());
}

#[tokio::test]
async fn poll_acquire_woken_retries_when_woken() {
    let (backend, clock, request) = contended_request(Ttl::MAX).await;
    let backend = Arc::new(backend);
    let freed = Arc::new(Notify::new());
    let task_backend = Arc::clone(&backend);
    let task_freed = Arc::clone(&freed);
    let task_request = request.clone();
    let polling = spawn(async move {
        let slow = Backoff::new(Duration::from_secs(60), Duration::from_secs(60)).unwrap();
        let woken = || task_freed.notified();
        poll_acquire_woken(&task_backend, &task_request, Timestamp::MAX, &slow, woken)
            .await
            .unwrap()
    });
    clock.settle().await;

    freed.notify_waiters();
    clock.settle().await;
    assert!(!polling.is_finished(), "a spurious wake-up must not end the wait");

    backend.release(request.key(), id(1)).await.unwrap();
    freed.notify_waiters();
    clock.settle().await;
    assert!(polling.is_finished(), "the waiter was not woken");
    assert!(matches!(polling.await.unwrap(), Acquire::Granted(_)));
    assert_eq!(clock.now(), Timestamp::ORIGIN);

    // A wake-up between an attempt and the following delay is not lost.
    backend.release(request.key(), request.id()).await.unwrap();
    let holder = AcquireRequest::new(request.key().clone(), id(3), Ttl::MAX);
    backend.try_acquire(&holder).await.unwrap();
    let next = AcquireRequest::new(request.key().clone(), id(4), Ttl::MAX);
    let wake_early = || {
        let woken = freed.notified();
        freed.notify_waiters();
        woken
    };
    let policy = Backoff::new(ms(10), ms(10)).unwrap().with_attempts(3).unwrap();
    let outcome =
        poll_acquire_woken(&backend, &next, Timestamp::MAX, &policy, wake_early).await.unwrap();
    assert!(matches!(outcome, Acquire::TimedOut(_)));
    assert_eq!(clock.now(), Timestamp::ORIGIN, "the clock has not moved");
}

#[tokio::test]
async fn polling_gives_up_after_its_attempts() {
    let (backend, clock, request) = contended_request(Ttl::MAX).await;
    let polling = spawn(async move {
        let policy = Backoff::new(ms(10), ms(10)).unwrap().with_attempts(3).unwrap();
        let outcome = poll_acquire_with(&backend, &request, Timestamp::MAX, &policy).await;
        (outcome.unwrap(), backend.runtime().now())
    });

    clock.advance(ms(100)).await;
    let (outcome, ended) = polling.await.unwrap();
    assert!(matches!(outcome, Acquire::TimedOut(_)), "{outcome:?}");
    assert_eq!(ended, Timestamp::ORIGIN + ms(20), "three attempts, 10 ms apart");
}
