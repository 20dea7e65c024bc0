//! Tests which renewals are sent in one batch.

use std::sync::Arc;

use leasehold::{
    __internal::with_clock,
    Locker, Runtime, Timestamp, VirtualClock,
    runtime::{Entropy, SeededEntropy},
};
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::until;

use crate::support::{Faults, FaultyBackend, ms};

/// Generates random ids, but zero jitter. Only jitter is generated from four bytes.
#[derive(Debug)]
struct NoJitter(SeededEntropy);

impl Entropy for NoJitter {
    fn fill(&self, bytes: &mut [u8]) {
        if bytes.len() == 4 { bytes.fill(0) } else { self.0.fill(bytes) }
    }
}

/// Returns the size of the first batch, for renewals that are due 0, 5, 40, 90 and 110 ms after it
/// is sent.
async fn first_batch_size(runtime: Runtime, ttl_ms: u64) -> usize {
    let clock = VirtualClock::new();
    let runtime = runtime.with_entropy(Arc::new(NoJitter(SeededEntropy::new(1))));
    let backend = FaultyBackend::new(MemoryBackend::with_runtime(with_clock(
        runtime,
        Arc::new(clock.clone()),
    )));
    let faults = Arc::clone(&backend.faults);
    let locker = Locker::new(backend);

    let mut guards = Vec::new();
    for millis in [0, 5, 40, 90, 110] {
        clock.jump_to(Timestamp::ORIGIN + ms(millis));
        guards.push(locker.lock(millis.to_string()).ttl(ms(ttl_ms)).keep_alive().await.unwrap());
    }

    clock.jump_to(Timestamp::ORIGIN + ms(ttl_ms / 3));
    until("a batch is sent", || Faults::count(&faults.extends) > 0);
    Faults::count(&faults.extends)
}

#[tokio::test(flavor = "multi_thread")]
async fn background_runtime_batches_renewals_within_100_ms() {
    assert_eq!(first_batch_size(Runtime::background(), 30_000).await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_is_early_by_at_most_an_eighth_of_its_interval() {
    assert_eq!(first_batch_size(Runtime::background(), 1_200).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_runtimes_batch_renewals_within_10_ms() {
    assert_eq!(first_batch_size(Runtime::tokio(), 30_000).await, 2);
}
