//! Internal API for the simulation of the Redis backend. It can change in any release.

use std::time::Duration;

use proptest::strategy::Just;

pub use crate::sim::redis::{
    Bytes, Data, Effects, Entry, Event, Observer, Reply, StoredLease, Tuning, Value, View, slot,
    text, words,
};
use crate::sim::{self, Attempt, FaultPlan, Run, Sim, SimRedis, Trace};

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
pub fn shrink(failed: Run, mut run: impl FnMut(&Attempt) -> Run) -> Run {
    let (seed, plan) = (failed.replay.seed, failed.replay.plan.clone());
    let mut again =
        |plan: &FaultPlan, choices| (run(&Attempt { seed, plan: plan.clone(), choices }), ());
    sim::shrink(Just(plan), (failed, ()), TRIES, &mut again).run
}

/// The lines of a trace, each with its time in ns.
pub fn steps(trace: &Trace) -> impl Iterator<Item = (u64, String)> {
    trace.steps().map(|(at, step)| (at, format!("{:?} {step}", Duration::from_nanos(at))))
}
