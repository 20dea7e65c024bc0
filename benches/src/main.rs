//! The benchmarks that need servers and several processes. They compare designs within one run,
//! because absolute times depend on the machine.
//!
//! `cargo run --release -p leasehold-benches -- --help` lists the parts. The program starts its own
//! servers, and prints a table for each part.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool")]
#![allow(clippy::disallowed_methods, reason = "benchmarks read the real clock")]
#![allow(clippy::future_not_send, reason = "the main thread awaits these futures")]

mod acquire;
#[cfg(feature = "peers")]
mod advisory;
mod arguments;
mod bare;
mod delay;
mod design;
mod effort;
mod growth;
mod handoff;
mod instructions;
mod keepalive;
mod lock;
mod measure;
mod part;
#[cfg(feature = "peers")]
mod peers;
mod processor;
mod pubsub;
mod report;
mod scenario;
mod service;
mod waits;
mod workers;

use std::{
    path::Path,
    process::{Command, ExitCode},
    time::Instant,
};

use arguments::{Arguments, What};
use clap::Parser as _;
use part::Part;
use report::{Machine, Report};

/// A result with any error.
type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let success = |()| ExitCode::SUCCESS;
    let outcome = match arguments.first().map(String::as_str) {
        Some(waits::WORKER) => waits::work(&arguments[1..]).map(success),
        Some(handoff::WORKER) => handoff::work(&arguments[1..]).map(success),
        Some(service::WORKER) => service::work(&arguments[1..]).map(success),
        Some(keepalive::WORKER) => keepalive::work(&arguments[1..]).map(success),
        Some(growth::WORKER) => growth::work(&arguments[1..]).map(success),
        Some(instructions::WORKER) => instructions::work(&arguments[1..]).map(success),
        _ => run(&Arguments::parse()),
    };
    outcome.unwrap_or_else(|error| {
        eprintln!("{error}");
        ExitCode::from(2)
    })
}

fn run(arguments: &Arguments) -> Outcome<ExitCode> {
    if arguments.what == What::Instructions {
        return instructions::check(arguments.update);
    }
    if arguments.what == What::Growth {
        return growth::print_table(arguments).map(|()| ExitCode::SUCCESS);
    }

    let (report, mut failures) = match &arguments.from {
        Some(file) => (Report::read(file)?, Vec::new()),
        None => bench(arguments)?,
    };
    save(&report, arguments)?;
    if let Some(file) = &arguments.svg {
        report.write_svg(file)?;
    }
    if let Some(server) = &arguments.also_on
        && let Err(error) = publish_acquire_on(server)
    {
        failures.push(format!("acquire on {}: {error}", server.display()));
    }

    let missed = report.missed();
    if !missed.is_empty() {
        eprintln!("targets that were missed:\n  {}", missed.join("\n  "));
    }
    if !failures.is_empty() {
        return Err(format!("parts that failed:\n  {}", failures.join("\n  ")).into());
    }
    Ok(ExitCode::from(u8::from(arguments.strict && !missed.is_empty())))
}

/// Runs the chosen parts, and returns their tables and a line for each part that failed. Each table
/// is saved at once, so a run that is interrupted keeps what it has.
fn bench(arguments: &Arguments) -> Outcome<(Report, Vec<String>)> {
    let machine = Machine::detect();
    let mut report = Report::default();
    let mut failures = Vec::new();

    let mut others_before = processor::background_load();
    for part in Part::chosen(arguments) {
        let began = Instant::now();
        let outcome = part.run(&machine, arguments);
        let others_after = processor::background_load();
        eprintln!(
            "{part}: {} after {:.0?}",
            if outcome.is_ok() { "done" } else { "failed" },
            began.elapsed()
        );

        match outcome {
            Ok(mut table) => {
                if let Some((before, after)) = others_before.zip(others_after) {
                    table.set_background_load(before.max(after));
                }
                report.add(table);
                save(&report, arguments)?;
            }
            Err(error) => failures.push(format!("{part}: {error}")),
        }
        others_before = others_after;
    }
    Ok((report, failures))
}

fn save(report: &Report, arguments: &Arguments) -> Outcome<()> {
    if let Some(file) = &arguments.json {
        report.write_json(file)?;
    }
    if let Some(file) = &arguments.markdown {
        report.write_markdown(file)?;
    }
    if arguments.docs {
        report.publish()?;
    }
    Ok(())
}

/// Runs this program again, since the environment decides which server is started.
fn publish_acquire_on(server: &Path) -> Outcome<()> {
    let status = Command::new(std::env::current_exe()?)
        .args(["acquire", "--docs"])
        .env(leasehold_test_servers::server::BINARY, server)
        .status()?;
    if status.success() { Ok(()) } else { Err(status.to_string().into()) }
}
