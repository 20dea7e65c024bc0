//! Deterministic simulation testing of the Redis backend.
//!
//! Each seed generates a [`case`]: a [`deployment`], a [`workload`] and a plan of [`faults`]. The
//! real `Locker`, backend and scripts run it in the testkit's simulator, and the [`oracle`] checks
//! the result. See `docs/internals/simulation.md`.
#![expect(clippy::print_stdout, reason = "this is a command")]

mod case;
mod client_log;
mod deployment;
mod determinism;
mod expectation;
mod faults;
mod figure;
mod incident;
mod jobs;
mod mirror;
mod mix;
mod oracle;
mod parallel;
mod plans;
mod request;
mod rng;
mod setup;
mod share;
mod theme;
mod transcript;
mod workload;
mod workload_config;

use std::{
    collections::BTreeMap,
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use clap::{Parser, Subcommand};
use leasehold::__internal::Mutex;
use leasehold_testkit::{__internal::shrink, harness::FaultPlan};

use crate::{case::Case, oracle::PromiseCoverage};

/// The system's allocator takes a fifth of the time of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Deterministic simulation of the Redis backend. Exits with 1 if a run fails.
#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs many seeds, and prints a line for each that fails.
    Hunt {
        /// How many seeds.
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 0)]
        first: u64,
        /// Runs only the seeds whose deployment, workload and plan, as `replay` prints them,
        /// contain all of these words.
        #[arg(long, value_delimiter = ',')]
        with: Vec<String>,
        /// A plan to run in place of each seed's own.
        #[arg(long)]
        plan: Option<FaultPlan>,
        /// Stops when this many seeds have failed.
        #[arg(long, default_value_t = 10)]
        failures: u64,
    },
    /// Runs the fixed plans, and prints a line for each that fails.
    Plans(plans::Selection),
    /// Runs one seed, and prints its trace. If it fails, its plan is shrunk first.
    Replay {
        seed: u64,
        /// A plan to run in place of the seed's own.
        #[arg(long)]
        plan: Option<FaultPlan>,
        /// Does not shrink the plan, which takes minutes for a fleet.
        #[arg(long)]
        whole: bool,
        /// Also prints each command that a server has run.
        #[arg(long)]
        commands: bool,
    },
    /// Replays the commands of some seeds on a real Redis, and compares the replies. Exits
    /// with 3 if this system or this server does not allow that.
    Mirror(determinism::Seeds),
    /// Runs some seeds twice, compares the runs, and prints one digest of them all.
    Repeat(determinism::Seeds),
}

fn main() -> ExitCode {
    let passed = match Args::parse().command {
        Command::Hunt { seeds, first, with, plan, failures } => {
            hunt(first..first.saturating_add(seeds), &with, plan.as_ref(), failures)
        }
        Command::Plans(selection) => match plans::run(&selection) {
            Ok(passed) => passed,
            Err(error) => {
                println!("{error}");
                return ExitCode::from(2);
            }
        },
        Command::Replay { seed, plan, whole, commands } => replay(seed, plan, whole, commands),
        Command::Mirror(seeds) => return mirror::run(seeds.range()),
        Command::Repeat(seeds) => determinism::run(seeds.range()),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the seeds that match all `filters`, and prints a summary. Returns whether all passed.
fn hunt(
    seeds: std::ops::Range<u64>,
    filters: &[String],
    plan: Option<&FaultPlan>,
    max_failures: u64,
) -> bool {
    let ran = AtomicU64::new(0);
    let failed = AtomicU64::new(0);
    let granted = AtomicU64::new(0);
    let millis = AtomicU64::new(0);
    let coverage = Mutex::new(BTreeMap::<_, PromiseCoverage>::new());

    let cases = seeds.take_while(|_| failed.load(Relaxed) < max_failures).map(Case::generate);
    let cases = cases.filter(|case| filters.iter().all(|filter| case.mentions(filter)));
    parallel::for_each(cases, |case| {
        let case = match plan {
            Some(plan) => case.with_plan(plan.clone()),
            None => case,
        };
        let (run, covered) = case.run_and_count(&case.attempt(), None);

        *coverage.lock().entry(case.deployment.setup).or_default() += covered;
        ran.fetch_add(1, Relaxed);
        granted.fetch_add(run.coverage.granted, Relaxed);
        millis.fetch_add(run.ended_ns / 1_000_000, Relaxed);

        if let Some(finding) = run.finding() {
            failed.fetch_add(1, Relaxed);
            println!("seed {} ({:?}): {finding}", case.seed, case.deployment.setup);
        }
    });

    for (setup, covered) in &*coverage.lock() {
        println!("{setup:?}: {covered}");
    }

    let ran = ran.into_inner();
    let failed = failed.into_inner();
    let granted = granted.into_inner();
    let millis = millis.into_inner();
    println!(
        "{failed} of {ran} seeds failed, in {} simulated seconds with {granted} grants",
        millis / 1_000
    );
    failed == 0
}

/// Runs one seed and prints its trace. Returns whether it passed.
fn replay(seed: u64, plan: Option<FaultPlan>, whole: bool, commands: bool) -> bool {
    let shrinks = plan.is_none() && !whole;
    let case = match plan {
        Some(plan) => Case::generate(seed).with_plan(plan),
        None => Case::generate(seed),
    };

    let mut run = case.run(&case.attempt(), None);
    if shrinks && !run.is_ok() {
        run = shrink(run, |attempt| case.run(attempt, None));
    }

    transcript::print(&case, &run, commands);
    println!("\n{case}\n\nplan:");
    run.replay.plan.faults.iter().for_each(|fault| println!("  {fault}"));
    println!("\nreplay: {}", run.replay);
    run.findings.iter().for_each(|finding| println!("finding: {finding}"));
    run.is_ok()
}
