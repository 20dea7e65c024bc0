//! Tests each deliberately broken backend, and prints which check caught its bug.
//!
//! ```sh
//! cargo run --release -p leasehold-selftest --example broken_backends [-- --programs N]
//! ```
//!
//! Each attempt to find a bug runs at most `N` generated programs (default 4000). The output has
//! one row per bug, with its name, guarantee, check and median number of programs.
//!
//! Exits with status 1 if a bug survives or a correct backend is rejected, and 2 on a usage error.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command")]

use std::process::ExitCode;

use leasehold::{LockBackend, Runtime};
use leasehold_memory::MemoryBackend;
use leasehold_selftest::broken::{BrokenBackend, Bug, nth_program, put_to_the_test};
use leasehold_testkit::{
    __internal::on_virtual_time,
    suite::{Fixture, Running, Suite},
};

/// The number of searches per bug, over which the median is taken.
const SEARCHES: u64 = 11;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let programs = match arguments.as_slice() {
        [] => Some(4_000),
        [flag, number] if flag == "--programs" => number.parse().ok().filter(|number| *number > 0),
        _ => None,
    };
    let Some(programs) = programs else {
        eprintln!("usage: broken_backends [--programs N]");
        return ExitCode::from(2);
    };

    println!("{:32} {:9} {:46} {:>6}", "name", "guarantee", "caught_by", "median");
    let mut caught = 0;
    for bug in Bug::ALL {
        let trial = put_to_the_test(*bug, programs, SEARCHES);
        println!("{trial}");
        caught += usize::from(trial.caught_by.is_some());
    }

    let alarms = count_false_alarms("memory", programs, MemoryBackend::with_runtime)
        + count_false_alarms("correct", programs, BrokenBackend::correct);
    println!("caught {caught}/{}, false alarms {alarms}", Bug::ALL.len());
    if caught == Bug::ALL.len() && alarms == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// How often a correct backend is rejected.
fn count_false_alarms<B: LockBackend>(name: &str, programs: u64, start: fn(Runtime) -> B) -> usize {
    let rejected = |number: &u64| {
        let (profile, program) = nth_program(0, *number);
        let finding = on_virtual_time(&program, start).finding;
        if let Some(finding) = &finding {
            eprintln!("{name} rejected, {profile}:{number}: {finding}\n  {program}");
        }
        finding.is_some()
    };

    let failed = Suite::run_all(&VirtualTimeFixture(start)).failed;
    for (case, message) in &failed {
        eprintln!("{name} fails {case}: {message}");
    }

    (0..programs).filter(rejected).count() + failed.len()
}

/// Starts a backend on a virtual clock.
struct VirtualTimeFixture<B>(fn(Runtime) -> B);

impl<B: LockBackend> Fixture for VirtualTimeFixture<B> {
    type Backend = B;

    async fn start(&self) -> Running<B> {
        let (runtime, clock) = Runtime::manual(1);
        Running::on_virtual_time((self.0)(runtime), clock)
    }
}
