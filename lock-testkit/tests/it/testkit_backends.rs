//! Runs the conformance suite on the testkit's wrappers, and on `BrokenBackend` without a bug.

use std::time::Duration;

use leasehold::{LockBackend, Runtime};
use leasehold_memory::MemoryBackend;
use leasehold_selftest::broken::BrokenBackend;
use leasehold_testkit::{
    __internal::Network,
    history::{QueueProbe, Recorder, Recording},
    suite::{Fixture, Link, Running},
};

/// Starts a backend on a manual clock.
struct Manual<B>(fn(Runtime) -> B);

impl<B: LockBackend> Fixture for Manual<B> {
    type Backend = B;

    async fn start(&self) -> Running<B> {
        let (runtime, clock) = Runtime::manual(1);
        Running::on_virtual_time((self.0)(runtime), clock)
    }
}

/// A connection without delay or loss.
const DIRECT: Link = Link { seed: 1, delay: Duration::ZERO, loss: 0 };

leasehold_testkit::conformance! {
    mod recorder: Manual(|runtime| Recorder::new(MemoryBackend::with_runtime(runtime))),
    mod queue_probe: Manual(|runtime| {
        let recording = Recording::in_process(&runtime);
        QueueProbe::new(MemoryBackend::with_runtime(runtime), recording)
    }),
    mod network: Manual(|runtime| {
        Network::new(MemoryBackend::with_runtime(runtime), DIRECT, 1)
    }),
    mod without_a_bug: Manual(BrokenBackend::correct),
}
