//! Tests that the conformance suite detects and explains typical mistakes in a new backend.

use leasehold::{Runtime, wrap::QuorumBackend};
use leasehold_memory::MemoryBackend;
use leasehold_selftest::broken::{BrokenBackend, Bug};
use leasehold_testkit::suite::{Fixture, Running, run_case};

/// Sets `Grant::since` when a waiter wakes up.
struct LateSince;

impl Fixture for LateSince {
    type Backend = BrokenBackend;

    async fn start(&self) -> Running<BrokenBackend> {
        // The suite still uses its real-time delays and tolerances, but load can't affect them.
        tokio::time::pause();
        Running::on_real_time(BrokenBackend::with_bug(Bug::GrantDatedLate, Runtime::tokio()))
    }
}

#[test]
#[should_panic(expected = "believed until")]
fn late_grant_since_fails_on_real_time() {
    run_case(&LateSince, "g3_a_waiter_that_hears_late_believes_no_longer");
}

/// A quorum, which has none of the optional capabilities.
struct ExclusiveOnly;

impl Fixture for ExclusiveOnly {
    type Backend = QuorumBackend;

    async fn start(&self) -> Running<QuorumBackend> {
        let (runtime, clock) = Runtime::manual(7);
        let nodes = [(); 3].map(|()| MemoryBackend::with_runtime(runtime.clone()));
        Running::on_virtual_time(QuorumBackend::new(nodes).unwrap(), clock)
    }
}

#[test]
#[should_panic(expected = "without = [")]
fn missing_capability_suggests_the_without_list() {
    run_case(&ExclusiveOnly, "g2_shared_leases_have_tokens_that_grow");
}
