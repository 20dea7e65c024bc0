//! Simulates each deliberately broken locker, and prints which check caught its bug.
//!
//! ```sh
//! cargo run --release -p leasehold-selftest --example broken_facades [-- --plans N]
//! ```
//!
//! Each attempt to find a bug runs at most `N` fault plans (default 1000). The output has one row
//! per bug, with its name, guarantee, check and median number of plans.
//!
//! Exits with status 1 if a bug survives or the correct holder is rejected, and 2 on a usage error.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command")]

use std::process::ExitCode;

use leasehold_selftest::{
    broken::facade::{FACADE_PLANS, FacadeBug, put_facade_to_the_test, simulate_facade},
    plans::{PlanHunt, hunt_plans},
};

/// The number of searches per bug, over which the median is taken.
const SEARCHES: u64 = 11;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let plans = match arguments.as_slice() {
        [] => Some(FACADE_PLANS.plans),
        [flag, number] if flag == "--plans" => number.parse().ok().filter(|number| *number > 0),
        _ => None,
    };
    let Some(plans) = plans else {
        eprintln!("usage: broken_facades [--plans N]");
        return ExitCode::from(2);
    };

    println!("{:32} {:9} {:46} {:>6}", "name", "guarantee", "caught_by", "median");
    let mut caught = 0;
    for bug in FacadeBug::ALL {
        let trial = put_facade_to_the_test(*bug, plans, SEARCHES);
        println!("{trial}");
        caught += usize::from(trial.caught.is_some());
    }

    let hunt = PlanHunt { plans, ..FACADE_PLANS };
    let alarm = hunt_plans(&hunt, |attempt| simulate_facade(None, attempt)).failure;
    if let Some(failure) = &alarm {
        eprintln!("the correct holder is rejected: {failure}");
    }

    let alarms = usize::from(alarm.is_some());
    println!("caught {caught}/{}, false alarms {alarms}", FacadeBug::ALL.len());
    if caught == FacadeBug::ALL.len() && alarms == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
