//! Which renewals are sent together.

use std::sync::Arc;

use leasehold::{
    __internal::with_clock,
    Locker, Runtime, Timestamp, VirtualClock,
    runtime::{Entropy, SeededEntropy},
};
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::until;

use crate::support::{Faults, Faulty, ms};

/// Ids are random, but a share, which takes four bytes, is zero.
#[derive(Debug)]
struct NoJitter(SeededEntropy);

impl Entropy for NoJitter {
    fn fill(&self, bytes: &mut [u8]) {
        if bytes.len() == 4 { bytes.fill(0) } else { self.0.fill(bytes) }
    }
}

/// The size of the first batch, of leases whose renewals are due 0, 5, 40, 90 and 110 ms after it.
async fn first_batch(runtime: Runtime, ttl_in_ms: u64) -> usize {
    let clock = VirtualClock::new();
    let runtime = runtime.with_entropy(Arc::new(NoJitter(SeededEntropy::new(1))));
    let backend =
        Faulty::new(MemoryBackend::with_runtime(with_clock(runtime, Arc::new(clock.clone()))));
    let faults = Arc::clone(&backend.faults);
    let locker = Locker::new(backend);
    let mut guards = Vec::new();
    for millis in [0, 5, 40, 90, 110] {
        clock.jump_to(Timestamp::ORIGIN + ms(millis));
        guards.push(locker.lock(millis.to_string()).ttl(ms(ttl_in_ms)).keep_alive().await.unwrap());
    }
    clock.jump_to(Timestamp::ORIGIN + ms(ttl_in_ms / 3));
    until("a batch is sent", || Faults::count(&faults.extends) > 0);
    Faults::count(&faults.extends)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_background_thread_gathers_the_renewals_of_100_ms() {
    assert_eq!(first_batch(Runtime::background(), 30_000).await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_renewal_is_early_by_more_than_an_eighth_of_its_interval() {
    assert_eq!(first_batch(Runtime::background(), 1_200).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_runtimes_gather_the_renewals_of_10_ms() {
    assert_eq!(first_batch(Runtime::tokio(), 30_000).await, 2);
}
