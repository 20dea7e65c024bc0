//! Searches the Redis backend for faults. Each seed is one run of the real `Locker`, backend and
//! scripts in the simulator of the testkit. `docs/internals/search.md` is its manual.
#![expect(clippy::print_stdout, reason = "this is a command")]

mod book;
mod case;
mod cores;
mod dice;
mod expectation;
mod habits;
mod incident;
mod jobs;
mod judge;
mod mirror;
mod mix;
mod plans;
mod repeat;
mod request;
mod setup;
mod share;
mod site;
mod storms;
mod theme;
mod transcript;
mod work;

use std::{
    collections::BTreeMap,
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use clap::{Parser, Subcommand};
use leasehold::__internal::Mutex;
use leasehold_testkit::{__internal::shrink, harness::FaultPlan};

use crate::{case::Case, judge::Covered};

/// The system's allocator takes a fifth of the time of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Searches the Redis backend for faults. Ends with 1 if it finds one.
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
        /// Leaves out the seeds whose setup, programs and plan, as `replay` prints them, lack one
        /// of these words.
        #[arg(long, value_delimiter = ',')]
        with: Vec<String>,
        /// A plan to run in place of each seed's own.
        #[arg(long)]
        plan: Option<FaultPlan>,
        /// Stops when so many seeds have failed.
        #[arg(long, default_value_t = 10)]
        failures: u64,
    },
    /// Runs the fixed plans, and prints a line for each that fails.
    Plans(plans::Selection),
    /// Runs one seed, and prints what happened. If it fails, its plan is made small first.
    Replay {
        seed: u64,
        /// A plan to run in place of the seed's own.
        #[arg(long)]
        plan: Option<FaultPlan>,
        /// Leaves the plan as it is. To make it small takes minutes in a fleet.
        #[arg(long)]
        whole: bool,
        /// Also prints each command that a server has run.
        #[arg(long)]
        commands: bool,
    },
    /// Sends the commands of some seeds to a real Redis as well, and compares the answers. Ends
    /// with 3 if this system or this server does not allow that.
    Mirror(repeat::Seeds),
    /// Runs some seeds twice, compares the runs, and prints one digest of them all.
    Repeat(repeat::Seeds),
}

fn main() -> ExitCode {
    let passed = match Args::parse().command {
        Command::Hunt { seeds, first, with, plan, failures } => {
            hunt(first..first.saturating_add(seeds), &with, plan.as_ref(), failures)
        }
        Command::Plans(selection) => match plans::pass(&selection) {
            Ok(passed) => passed,
            Err(error) => {
                println!("{error}");
                return ExitCode::from(2);
            }
        },
        Command::Replay { seed, plan, whole, commands } => replay(seed, plan, whole, commands),
        Command::Mirror(seeds) => return mirror::run(seeds.range()),
        Command::Repeat(seeds) => repeat::run(seeds.range()),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn hunt(
    seeds: std::ops::Range<u64>,
    with: &[String],
    plan: Option<&FaultPlan>,
    most_failures: u64,
) -> bool {
    let [ran, failed, granted, millis] = [0; 4].map(AtomicU64::new);
    let coverage = Mutex::new(BTreeMap::<_, Covered>::new());

    let cases = seeds.take_while(|_| failed.load(Relaxed) < most_failures).map(Case::draw);
    let cases = cases.filter(|case| with.iter().all(|words| case.has(words)));
    cores::for_each(cases, |case| {
        let case = plan.cloned().into_iter().fold(case, Case::under);
        let (run, covered) = case.run_and_count(&case.attempt(), None);
        *coverage.lock().entry(case.site.setup).or_default() += covered;
        ran.fetch_add(1, Relaxed);
        granted.fetch_add(run.coverage.granted, Relaxed);
        millis.fetch_add(run.ended_ns / 1_000_000, Relaxed);
        if let Some(finding) = run.finding() {
            failed.fetch_add(1, Relaxed);
            println!("seed {} ({:?}): {finding}", case.seed, case.site.setup);
        }
    });

    let [ran, failed, granted, millis] = [ran, failed, granted, millis].map(AtomicU64::into_inner);
    coverage.lock().iter().for_each(|(setup, covered)| println!("{setup:?}: {covered}"));
    println!(
        "{failed} of {ran} seeds failed, in {} simulated seconds with {granted} grants",
        millis / 1_000
    );
    failed == 0
}

fn replay(seed: u64, plan: Option<FaultPlan>, whole: bool, commands: bool) -> bool {
    let shrinks = plan.is_none() && !whole;
    let case = plan.into_iter().fold(Case::draw(seed), Case::under);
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
