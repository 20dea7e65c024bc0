//! Measures what needs servers and processes, as ratios in one run: absolute times belong to the
//! machine.
//!
//! `cargo run --release -p leasehold-benches -- --help` says what there is. It starts its own
//! Redis, and prints a table for each part.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a program for people")]
#![allow(clippy::disallowed_methods, reason = "measuring is reading the real clock")]
#![allow(clippy::future_not_send, reason = "the main thread awaits them")]

mod acquire;
mod arguments;
mod bare;
mod design;
mod effort;
mod handoff;
mod instructions;
mod keepalive;
mod measure;
#[cfg(feature = "peers")]
mod peers;
mod pubsub;
mod report;
mod service;

use std::process::ExitCode;

use arguments::{Arguments, What};
use clap::Parser as _;
use report::{Machine, Report};

/// What a measurement of this program may fail with: it is printed and ends the run.
type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let worked = |()| ExitCode::SUCCESS;
    let outcome = match arguments.first().map(String::as_str) {
        Some(handoff::WORKER) => handoff::work(&arguments[1..]).map(worked),
        Some(service::WORKER) => service::work(&arguments[1..]).map(worked),
        Some(keepalive::WORKER) => keepalive::work(&arguments[1..]).map(worked),
        Some(instructions::WORKER) => instructions::work(&arguments[1..]).map(worked),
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
    let report = match &arguments.from {
        Some(file) => Report::read(file)?,
        None => bench(arguments)?,
    };
    if let Some(file) = &arguments.json {
        report.write_json(file)?;
    }
    if let Some(file) = &arguments.svg {
        report.write_svg(file)?;
    }
    if let Some(file) = &arguments.markdown {
        report.write_markdown(file)?;
    }
    if arguments.docs {
        report.publish()?;
    }
    let missed = report.missed();
    if !missed.is_empty() {
        eprintln!("targets that were missed:\n  {}", missed.join("\n  "));
    }
    Ok(ExitCode::from(u8::from(arguments.strict && !missed.is_empty())))
}

fn bench(arguments: &Arguments) -> Outcome<Report> {
    let (what, effort) = (arguments.what, arguments.effort());
    let (mut report, machine) = (Report::default(), Machine::look());
    let runtime = measure::runtime()?;
    if what.has(What::Service) {
        let tables = runtime.block_on(service::bench(&machine, effort))?;
        tables.into_iter().for_each(|table| report.add(table));
    }
    if what.has(What::Work) {
        report.add(runtime.block_on(service::ordinary::bench(&machine, effort))?);
    }
    if what.has(What::Acquire) {
        report.add(runtime.block_on(acquire::bench(&machine, effort))?);
    }
    if what.has(What::Handoff) {
        report.add(runtime.block_on(handoff::bench(&machine))?);
    }
    if what.has(What::Keepalive) {
        report.add(keepalive::bench(&machine, effort, arguments.leases)?);
    }
    Ok(report)
}
