//! The command line. `--help`, the man pages and the completions are made from it.

mod holding;

use clap::{Args, Parser, Subcommand};

#[cfg(unix)]
pub(crate) use holding::Watchdog;
pub(crate) use holding::{Elect, Lease, Program, Run};

use crate::server::Server;

/// Locks over many hosts, for cron, scripts and operators.
///
/// The locks are those of the library Leasehold, on a Redis, Valkey or PostgreSQL server: what a
/// program of yours holds, a script waits for.
#[derive(Debug, Parser)]
#[command(name = "leasehold", version, max_term_width = 100, after_help = SETTINGS)]
// The options of the server can stand before and after the command.
#[command(mut_args(|option| option.global(true)))]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,

    #[command(flatten)]
    pub(crate) server: Server,
}

const SETTINGS: &str = "The server is $LEASEHOLD_REDIS_URL, $LEASEHOLD_POSTGRES_URL or --url. Every setting of the library works as a \
variable: LEASEHOLD_TTL, LEASEHOLD_REDIS_PREFIX, LEASEHOLD_POSTGRES_LOCK_SCHEMA, …";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Run(Run),
    Elect(Elect),
    Inspect(Inspect),
    List(List),
    Revoke(Revoke),
    Check(Check),
    Schema(Schema),
    Completions(Completions),
    Man(Man),
    /// Not for users: see [`Watchdog`].
    #[cfg(unix)]
    #[command(skip)]
    Watchdog(Watchdog),
}

impl Cli {
    /// Reads the command line of this process.
    pub(crate) fn read() -> Result<Self, clap::Error> {
        #[cfg(unix)]
        if std::env::args_os().next().is_some_and(|name| name == Watchdog::NAME) {
            let command = Command::Watchdog(Watchdog::try_parse()?);
            return Ok(Self { command, server: Server::default() });
        }
        Self::try_parse()
    }
}

/// Shows who holds a key, and who waits for it.
///
/// Nothing is printed for a free key.
#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// The key
    pub(crate) key: String,

    /// Print nothing: the exit status is 0 if KEY is held, 1 if it is free
    #[arg(short, long, conflicts_with = "json")]
    pub(crate) quiet: bool,

    /// Print an object for programs
    #[arg(long)]
    pub(crate) json: bool,
}

/// Lists the keys in use.
///
/// In no order, as the server finds them. On Redis it needs the permission for SCAN.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only keys that begin with this text; no character in it is a pattern
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,

    /// Print an object a line for programs
    #[arg(long)]
    pub(crate) json: bool,
}

/// Takes a key away from whoever holds it.
///
/// Prints the number of revoked leases; the exit status is 1 if nobody held it. `leasehold run`
/// ends its command then, but it may work on for a moment beside the next holder: only what checks
/// the fencing token is safe from it.
#[derive(Debug, Args)]
pub(crate) struct Revoke {
    /// The key
    pub(crate) key: String,
}

/// Checks whether the server is fit for locks.
///
/// Prints what was found, the worst first, each with a remedy. The exit status is 1 if the server
/// is not fit. No setting and no lock is changed.
#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Exit with 1 for warnings too
    #[arg(long)]
    pub(crate) strict: bool,

    /// Print an object a line for programs
    #[arg(long)]
    pub(crate) json: bool,
}

/// Prints the SQL that installs Leasehold in a PostgreSQL database.
///
/// For a migration, or for psql. Other commands install it themselves if they may. The schema is
/// $LEASEHOLD_POSTGRES_LOCK_SCHEMA, or else leasehold.
#[derive(Debug, Args)]
pub(crate) struct Schema {
    /// Only the function fence, for locks that are kept elsewhere
    #[arg(long)]
    pub(crate) fence: bool,
}

/// Prints the script that completes command lines.
///
/// For bash: leasehold completions bash > /etc/bash_completion.d/leasehold
#[derive(Debug, Args)]
pub(crate) struct Completions {
    /// The shell
    pub(crate) shell: clap_complete::Shell,
}

/// Prints a man page.
///
/// For that of `run`: leasehold man run > /usr/local/share/man/man1/leasehold-run.1
#[derive(Debug, Args)]
pub(crate) struct Man {
    /// A command of leasehold; the page that lists all of them unless given
    pub(crate) command: Option<String>,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
