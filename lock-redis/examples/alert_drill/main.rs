//! Shows how incidents appear to clients, in logs, in metrics and in the alerts of
//! `docs/alerts.yml`. It covers a full, frozen or restarted lock server, a killed service instance,
//! and normal operation.
//!
//! ```sh
//! cargo run -p leasehold-redis --example alert_drill
//! ```
//!
//! The drill starts its own servers, service instances and Prometheus. It runs the events and the
//! alert rules at ten times normal speed, and takes about 30 s. It exits with status 1 unless
//! exactly the expected alerts fired.
#![allow(clippy::print_stdout, clippy::unwrap_used, reason = "a program for people")]

mod events;
mod instance;
mod prometheus;
mod report;
mod service;

use std::{process::ExitCode, thread, time::Duration};

use clap::{Parser, Subcommand};

use self::{events::EVENTS, prometheus::Prometheus, service::Service};

/// How long a minute of this drill is.
const MINUTE: Duration = Duration::from_secs(6);

/// What clients, log, metrics and alerts show while servers fail.
#[derive(Debug, Parser)]
struct Args {
    #[command(subcommand)]
    part: Option<Part>,
}

#[derive(Debug, Subcommand)]
enum Part {
    /// One instance of the service, until its standard input ends.
    #[command(hide = true)]
    Instance(instance::Args),
}

fn main() -> ExitCode {
    if let Some(Part::Instance(args)) = Args::parse().part {
        return instance::run(&args);
    }

    let services = EVENTS.map(|event| Service::new(event.name));
    let prometheus = Prometheus::start(&services);

    let as_expected = thread::scope(|scope| {
        let threads = EVENTS.iter().zip(services).map(|(event, service)| {
            let prometheus = &prometheus;
            scope.spawn(move || event.run(service, prometheus))
        });
        // All events begin before the first is waited for.
        let threads: Vec<_> = threads.collect();

        let mut as_expected = true;
        for thread in threads {
            as_expected &= thread.join().unwrap().print();
        }
        as_expected
    });

    if as_expected { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
