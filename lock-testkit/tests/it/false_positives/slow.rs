//! Runs the conformance suite on backends with latency or a maximum TTL.

use std::time::Duration;

use leasehold::{LockBackend, Runtime};
use leasehold_memory::MemoryBackend;
use leasehold_testkit::{
    __internal::Network,
    suite::{Fixture, Link, Running, Suite},
};

use crate::{
    buggy::wrapped::{Wrapped, WrapperBug},
    third_party::MapBackend,
};

/// A fixture whose calls take up to twice the given duration, on the backend's clock.
struct WithLatency<F>(Duration, F);

impl<B: LockBackend, F: Fn(Runtime) -> B + Send + Sync> Fixture for WithLatency<F> {
    type Backend = Network<B>;

    async fn start(&self) -> Running<Network<B>> {
        let (runtime, clock) = Runtime::manual(7);
        let link = Link { seed: 7, delay: self.0, loss: 0 };
        Running::on_virtual_time(Network::new((self.1)(runtime), link, 1), clock)
    }
}

#[track_caller]
fn assert_passes(fixture: &impl Fixture) {
    let report = Suite::run_all(fixture);
    assert!(report.failed.is_empty() && report.passed.len() > 50, "{report}");
}

#[test]
fn a_backend_whose_calls_take_time_passes_the_suite() {
    for delay in [5, 50, 80].map(Duration::from_millis) {
        assert_passes(&WithLatency(delay, MemoryBackend::with_runtime));
        assert_passes(&WithLatency(delay, MapBackend::new));
    }
}

#[test]
fn a_backend_that_declares_a_longest_ttl_passes_the_suite() {
    for longest in [5, 60].map(Duration::from_secs) {
        for delay in [0, 2].map(Duration::from_millis) {
            assert_passes(&WithLatency(delay, |runtime| {
                Wrapped::new(
                    MemoryBackend::with_runtime(runtime),
                    Some(WrapperBug::TtlsAbove(longest)),
                )
            }));
        }
    }
}
