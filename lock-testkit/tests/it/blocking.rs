//! Tests the conformance suite on a backend that blocks its thread, as a file or a synchronous
//! database client does.

use leasehold::{Capability, Result, backend::poll_acquire};
use leasehold_memory::MemoryBackend;
use leasehold_testkit::suite::{Erased, Fixture, InArc, InBox, Running, Suite};
use tokio::{runtime::Handle, task::block_in_place};

use crate::call::{Request, Response, backend_by_call};

/// Blocks a thread in each operation.
#[derive(Debug)]
struct Blocking(MemoryBackend);

impl Blocking {
    async fn call(&self, call: Request) -> Result<Response> {
        if let Request::Acquire { request, deadline } = &call {
            return Ok(poll_acquire(self, request, *deadline).await?.into());
        }

        // Tokio allows `block_in_place` only on a multi-threaded runtime.
        block_in_place(|| Handle::current().block_on(call.send_to(&self.0)))
    }
}

backend_by_call! {
    operations of (Blocking) {
        fn capabilities(&self) -> Capabilities {
            let queue = Capability::Queue;
            let revoke = Capability::Admin;
            let batch = Capability::Batch;
            let downgrade = Capability::Downgrade;

            let all = self.0.capabilities().without(queue).without(revoke);
            all.without(batch).without(downgrade)
        }

        fn runtime(&self) -> &Runtime {
            self.0.runtime()
        }

        fn batch(&self) -> Option<&dyn BatchBackend> {
            None
        }

        fn admin(&self) -> Option<&dyn AdminBackend> {
            None
        }

        fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
            None
        }
    }
    fn watch_revocations(&self, _: Weak<dyn RevocationListener>) {}
}

struct BlockingFixture {
    virtual_time: bool,
    threads: usize,
}

impl Fixture for BlockingFixture {
    type Backend = Blocking;

    async fn start(&self) -> Running<Blocking> {
        if self.virtual_time {
            let (memory, clock) = MemoryBackend::manual(7);
            return Running::on_virtual_time(Blocking(memory), clock);
        }
        Running::on_real_time(Blocking(MemoryBackend::new()))
    }

    fn threads(&self) -> usize {
        self.threads
    }
}

#[track_caller]
fn assert_passes(fixture: &impl Fixture) {
    let report = Suite::run_all(fixture);
    assert!(report.failed.is_empty() && report.passed.len() > 30, "{report}");
}

#[test]
fn blocking_backend_passes_on_several_threads() {
    for threads in [2, 4] {
        assert_passes(&BlockingFixture { virtual_time: true, threads });
    }
}

#[test]
fn blocking_backend_passes_in_real_time_and_behind_pointers() {
    let fixture = || BlockingFixture { virtual_time: true, threads: 2 };

    assert_passes(&BlockingFixture { virtual_time: false, threads: 2 });
    assert_passes(&InArc(fixture()));
    assert_passes(&InBox(fixture()));
    assert_passes(&Erased(fixture()));
}

#[test]
fn blocking_backend_fails_on_single_thread() {
    let report = Suite::run_those(&BlockingFixture { virtual_time: true, threads: 1 }, |name| {
        name == "g1_a_held_key_is_held_for_every_other_id"
    });
    assert_eq!(report.failed.len(), 1, "{report}");
}
