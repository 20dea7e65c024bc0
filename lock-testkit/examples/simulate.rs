//! Simulates three services that use a lock, each in a broken and a correct variant.
//!
//! ```sh
//! simulate --service inventory|payment|store --variant broken|right --seed S \
//!     [--plans N] [--trace FILE] [--html FILE]
//! ```
//!
//! Runs the fault plans for consecutive seeds, starting at `S`. The first plan that breaks the
//! service is minimized and reported. `--trace` writes a full trace of the reported run, or of the
//! last run if all plans passed. `--html` writes the report as a web page. The same arguments
//! produce byte-identical output and files.
//!
//! Exits with status 0 if all plans passed, 1 if one broke the service, and 2 on a usage error or
//! if a file could not be written.

#![allow(clippy::print_stderr, clippy::print_stdout, reason = "a command, which tests run too")]

#[expect(unreachable_pub, reason = "as the library would have it")]
#[path = "services/inventory.rs"]
pub(crate) mod inventory;
#[expect(unreachable_pub, reason = "as the library would have it")]
#[path = "services/payment.rs"]
pub(crate) mod payment;
#[expect(unreachable_pub, reason = "as the library would have it")]
#[path = "services/store.rs"]
pub(crate) mod store;

use std::{fs, path::PathBuf, process::ExitCode};

use clap::{Parser, ValueEnum};
use leasehold::Config;
use leasehold_testkit::harness::{Harness, Subject};

#[derive(Parser)]
#[command(about = "Looks for the fault plan that breaks a service which uses a lock")]
struct Arguments {
    /// Which service.
    #[arg(long)]
    service: Service,
    /// With what makes the service safe (`correct`), or without it (`broken`).
    #[arg(long)]
    variant: Variant,
    /// The seed of the first plan. Each later plan has the next seed.
    #[arg(long)]
    seed: u64,
    /// How many plans to run at most.
    #[arg(long, default_value_t = 10_000)]
    plans: u64,
    /// Where to write what happened in the reported run, or in the last one.
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Where to write the report of a failure as a page.
    #[arg(long)]
    html: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Service {
    Inventory,
    Payment,
    Store,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Variant {
    Broken,
    Right,
}

fn main() -> ExitCode {
    ExitCode::from(run(std::env::args()))
}

/// Runs the command with these arguments, of which the first is its name. Returns the exit status.
pub(crate) fn run(arguments: impl Iterator<Item = String>) -> u8 {
    let arguments = match Arguments::try_parse_from(arguments) {
        Ok(arguments) => arguments,
        Err(error) => {
            error.print().ok();
            return if error.use_stderr() { 2 } else { 0 };
        }
    };

    let correct = arguments.variant == Variant::Right;
    let result = match arguments.service {
        Service::Inventory => simulate(inventory::Inventory { fenced: correct }, &arguments),
        Service::Payment => simulate(payment::Paying { idempotent: correct }, &arguments),
        Service::Store => simulate(store::Deposits { fence_reads: correct }, &arguments),
    };
    result.unwrap_or_else(|message| {
        eprintln!("{message}");
        2
    })
}

/// The services have the default settings, so faults are scaled to the default TTL.
pub(crate) fn harness<S: Subject>(subject: S) -> Harness<S> {
    Harness::new(subject).ttl(Config::default().ttl().get())
}

fn simulate(subject: impl Subject, arguments: &Arguments) -> Result<u8, String> {
    let name = |value: Option<clap::builder::PossibleValue>| {
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    };
    let command = format!(
        "cargo run --release -p leasehold-testkit --example simulate -- --service {} --variant {} --seed {{seed}} --plans 1",
        name(arguments.service.to_possible_value()),
        name(arguments.variant.to_possible_value()),
    );

    let harness = harness(subject).command(command);
    let search = harness.hunt(arguments.seed, arguments.plans);
    let write = |path: &PathBuf, text: String| {
        fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
    };

    let Some(failure) = search.failure else {
        println!("passed {} plans, {} of them undecided", search.plans, search.undecided);
        if let Some(path) = &arguments.trace {
            let last = arguments.seed.wrapping_add(arguments.plans.saturating_sub(1));
            write(path, harness.run(&harness.case(last)).run.trace.to_string())?;
        }
        return Ok(0);
    };

    println!("broken by plan {} of {}\n\n{failure}", search.plans, arguments.plans);
    if let Some(path) = &arguments.trace {
        write(path, failure.ran.run.trace.to_string())?;
    }
    if let Some(path) = &arguments.html {
        write(path, failure.html())?;
    }
    Ok(1)
}
