//! The command `leasehold`: runs a command on one host at a time, and shows and revokes locks.
//!
//! [`args`] is the command line, [`server`] finds and reaches the server, and [`status`] has every
//! exit status. [`mod@run`] runs a command under a lock, [`admin`] and [`check`] are for operators,
//! and [`show`] prints keys.

mod admin;
mod args;
mod backend;
mod check;
mod log;
mod manual;
mod run;
mod server;
mod show;
mod status;

use std::process::ExitCode;

use args::{Cli, Command};
use status::Failure;

fn main() -> ExitCode {
    let ended = match Cli::read() {
        Ok(cli) => execute(cli),
        Err(refused) => Failure::unread(&refused),
    };
    leasehold::observe::flush(server::LAST_WORDS);
    ExitCode::from(ended.unwrap_or_else(|failure| failure.report()))
}

fn execute(Cli { command, server }: Cli) -> Result<u8, Failure> {
    // Leases are renewed on the backend's own thread, also while this one starts a command.
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let executor = executor.map_err(|error| Failure::system("can't start", &error))?;
    executor.block_on(async {
        match command {
            Command::Run(args) => run::run(args, &server).await,
            Command::Elect(args) if args.listen => admin::leaders(&args, &server).await,
            Command::Elect(args) => run::elect(args, &server).await,
            Command::Inspect(args) => admin::inspect(&args, &server).await,
            Command::List(args) => admin::list(&args, &server).await,
            Command::Revoke(args) => admin::revoke(&args, &server).await,
            Command::Check(args) => check::check(&args, &server).await,
            Command::Schema(args) => manual::schema(args.fence),
            Command::Completions(args) => manual::completions(args.shell),
            #[cfg(unix)]
            Command::Guard(args) => Ok(run::guard(&args).await),
            Command::Man(args) => manual::page(args.command.as_deref()),
        }
    })
}
