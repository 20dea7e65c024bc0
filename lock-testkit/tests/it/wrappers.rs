//! Runs the conformance suite on the wrappers `Prefix` and `Timeout`.

use std::time::Duration;

use leasehold::wrap::{Prefix, Timeout};
use leasehold_memory::MemoryBackend;
use leasehold_testkit::suite::{Fixture, Running};

struct WithPrefix;

impl Fixture for WithPrefix {
    type Backend = Prefix<MemoryBackend>;

    async fn start(&self) -> Running<Self::Backend> {
        let (backend, clock) = MemoryBackend::manual(7);
        let backend = Prefix::new(backend, "tenant {a}:").unwrap();
        Running::on_virtual_time(backend, clock)
    }
}

struct WithTimeout;

impl Fixture for WithTimeout {
    type Backend = Timeout<MemoryBackend>;

    async fn start(&self) -> Running<Self::Backend> {
        let (backend, clock) = MemoryBackend::manual(7);
        let backend = Timeout::new(backend, Duration::from_millis(500)).unwrap();
        Running::on_virtual_time(backend, clock)
    }
}

leasehold_testkit::conformance! {
    mod prefix: WithPrefix,
    mod timeout: WithTimeout,
}
