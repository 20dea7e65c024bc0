//! What the simulation of the Redis backend uses.

use std::time::Duration;

use proptest::strategy::Just;

pub use crate::harness::sim::redis::{
    Bytes, Data, Effects, Entry, Event, Observer, Reply, StoredLease, Tuning, Value, View, slot,
    text, words,
};
use crate::harness::sim::{Attempt, Run, Sim, SimRedis, Trace, shrink_plan};

/// How many smaller runs are tried at most.
const TRIES: u32 = 300;

/// The date of the simulation's servers, in µs. Its digests and its mirror depend on it.
const SIMULATION_DATE: u64 = 1_800_000_000_000_000;

/// The same simulation on these servers, for clients that use no timer of tokio. Its plan may name
/// what the servers lack, since some faults are generated without regard to them.
#[must_use]
pub fn on_tuned_redis(sim: Sim, mut redis: SimRedis, tune: impl FnOnce(&mut Tuning)) -> Sim {
    tune(&mut redis.tuning);
    redis.checks_plans = false;
    redis.shortens_first_quarantine = false;
    redis.wall_clock_ahead = SIMULATION_DATE;
    sim.on_redis(redis).timer_resolution(Duration::from_secs(1))
}

/// The smallest run that fails as this one does. `run` makes the run that it is asked for.
pub fn shrink(failed: Run, run: impl FnMut(&Attempt) -> Run) -> Run {
    shrink_plan(Just(failed.replay.plan.clone()), failed, TRIES, run)
}

/// The lines of a trace, each with its time in ns.
pub fn steps(trace: &Trace) -> impl Iterator<Item = (u64, String)> {
    trace.steps().map(|(at, step)| (at, format!("{:?} {step}", Duration::from_nanos(at))))
}
