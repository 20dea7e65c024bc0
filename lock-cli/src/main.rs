//! The `leasehold` CLI: runs commands under a distributed lock, and inspects and revokes locks.
//!
//! [`args`] defines the command line, [`server`] configures the connection, and [`status`] lists
//! the exit statuses. [`mod@run`] runs a command under a lock, [`admin`] and [`check`] implement
//! the subcommands for operators, and [`show`] formats their output.

mod address;
mod admin;
mod args;
mod backend;
mod check;
mod log;
mod manual;
mod redact;
mod run;
mod server;
mod show;
mod status;

use std::process::ExitCode;

use args::{Cli, Command};
use status::Failure;

fn main() -> ExitCode {
    let result = match Cli::read() {
        Ok(cli) => execute(cli),
        Err(error) => Failure::from_clap(&error),
    };

    leasehold::observe::flush(server::EXIT_TIMEOUT);
    ExitCode::from(result.unwrap_or_else(|failure| failure.report()))
}

fn execute(Cli { command, server }: Cli) -> Result<u8, Failure> {
    let cannot_start = |error| Failure::system("can't start", &error);

    // Before the executor, whose own descriptors could take the low numbers.
    let descriptor = matches!(command, Command::Run(_)).then(run::Descriptor::open);
    let descriptor = descriptor.transpose().map_err(cannot_start)?;

    // Leases are renewed on the backend's own thread, also while this one starts a command.
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let executor = executor.map_err(cannot_start)?;

    executor.block_on(async {
        match command {
            Command::Run(args) => run::run(args, descriptor, &server).await,
            Command::Elect(args) if args.listen => admin::leaders(&args, &server).await,
            Command::Elect(args) => run::elect(args, &server).await,
            Command::Inspect(args) => admin::inspect(&args, &server).await,
            Command::List(args) => admin::list(&args, &server).await,
            Command::Revoke(args) => admin::revoke(&args, &server).await,
            Command::Check(args) => check::check(&args, &server).await,
            Command::Schema(args) => manual::schema(args.fence),
            Command::Completions(args) => manual::completions(args.shell),
            #[cfg(unix)]
            Command::Watchdog(args) => Ok(run::run_watchdog(&args).await),
            Command::Man(args) => manual::page(args.command.as_deref()),
        }
    })
}
