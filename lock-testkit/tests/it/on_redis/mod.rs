//! Tests the real Redis backend in the simulator, through the public API.

mod faults;
mod overload;
mod setups;
mod timed_plans;

use std::time::Duration;

use leasehold_testkit::harness::{Run, Sim, SimRedis};

use crate::simulation::workloads::plan;

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Returns a simulation of two clients, with the TTL of `Config::default()`.
fn sim(redis: SimRedis, faults: &str) -> Sim {
    Sim::new(1).ttl(seconds(30)).on_redis(redis).plan(plan(faults))
}

/// Asserts that the run has no finding, and that every fault was injected.
#[track_caller]
fn assert_passes(run: &Run) {
    let findings = &run.findings;
    let missed = &run.missed;
    assert!(run.is_ok() && missed.is_empty(), "{findings:?}, missed {missed:?}\n{}", run.trace);
}
