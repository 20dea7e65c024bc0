//! The real Redis backend in the simulator, as a user meets it.

mod faults;
mod setups;
mod stored;

use std::time::Duration;

use leasehold_testkit::harness::{Run, Sim, SimRedis};

use crate::simulation::workloads::plan;

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Two clients on these servers, with the ttl of `Config::default()`.
fn sim(redis: SimRedis, faults: &str) -> Sim {
    Sim::new(1).ttl(seconds(30)).on_redis(redis).plan(plan(faults))
}

/// Nothing is wrong with the run, and all its faults have happened.
#[track_caller]
fn assert_passes(run: &Run) {
    let (findings, missed) = (&run.findings, &run.missed);
    assert!(run.is_ok() && missed.is_empty(), "{findings:?}, missed {missed:?}\n{}", run.trace);
}
