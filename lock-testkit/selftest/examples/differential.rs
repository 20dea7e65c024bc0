//! Compares the lock checker and the general checker with brute force.
//!
//! `cargo run --release -p leasehold-selftest --example differential -- --histories N [--seed S]
//! [--general N]` checks `--histories` random histories. The general checker is the slowest, and
//! gets only every `N`th history if `--general N` is set. Each mismatch is printed as a history.
//! The last line is `differential: histories=N mismatches=0`. The exit status is 1 if there was a
//! mismatch, else 0.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command")]

use std::process::ExitCode;

use leasehold_selftest::differential::{compare, random_history};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let value = |name: &str, default: u64| {
        let index = arguments.iter().position(|argument| argument == name);
        index
            .and_then(|index| arguments.get(index + 1))
            .map_or(Some(default), |text| text.parse().ok())
    };
    let (Some(histories), Some(seed), Some(max_operations), Some(general_interval)) = (
        value("--histories", 100_000),
        value("--seed", 1),
        value("--operations", 7),
        value("--general", 1),
    ) else {
        eprintln!("usage: differential [--histories N] [--seed S] [--operations N] [--general N]");
        return ExitCode::from(2);
    };
    let max_operations = usize::try_from(max_operations).unwrap_or(7);

    let mut mismatches = 0_u64;
    let mut accepted = 0_u64;
    let mut rejected = 0_u64;
    let mut undecided = 0_u64;
    let mut general = 0_u64;
    for number in seed..seed.saturating_add(histories) {
        let case = random_history(number, max_operations);
        let compared = compare(&case, number.is_multiple_of(general_interval));
        general += u64::from(compared.linear.is_some());
        match compared.brute {
            Some(true) => accepted += 1,
            Some(false) => rejected += 1,
            None => undecided += 1,
        }

        if compared.disagree() || histories == 1 {
            mismatches += u64::from(compared.disagree());
            println!("seed {number}: {compared:?} under {:?}", case.options);
            if case.history.write_to(std::io::stdout()).is_err() {
                return ExitCode::from(2);
            }
        }
    }

    println!("allowed {accepted}, refused {rejected}, brute force gave up on {undecided}");
    println!("the general checker decided {general}");
    println!("differential: histories={histories} mismatches={mismatches}");
    ExitCode::from(u8::from(mismatches > 0))
}
