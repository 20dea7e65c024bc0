//! The subcommands that generate text: shell completions, man pages and the PostgreSQL schema.

use std::io::{self, Write as _};

use clap::CommandFactory as _;
use clap_complete::Shell;
use clap_mangen::Man;
use leasehold_postgres::{PostgresConfig, backend_sql, fence_sql};

use crate::{
    address::Kind,
    args::Cli,
    log,
    server::{namespace, reject_ignored_schema},
    status::{Failure, USAGE},
};

/// Prints the script that completes command lines.
pub(crate) fn completions(shell: Shell) -> Result<u8, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "leasehold", &mut script);
    print(&script)
}

/// Prints the man page of a command, or the page that lists all commands.
pub(crate) fn page(subcommand: Option<&str>) -> Result<u8, Failure> {
    let mut all = Cli::command();
    all.build();
    let command = match subcommand {
        None => Some(all),
        Some(name) => all.find_subcommand(name).cloned(),
    };
    let command = command.ok_or_else(|| Failure::new(USAGE, "there is no such command"))?;

    let mut page = Vec::new();
    let rendered = Man::new(command).render(&mut page);
    rendered.map_err(|error| Failure::system("can't write the page", &error))?;
    print(&page)
}

/// Prints the SQL that installs the backend in PostgreSQL, or only the fence.
pub(crate) fn schema(only_the_fence: bool) -> Result<u8, Failure> {
    // No other setting matters here: the locks may well be on Redis.
    reject_ignored_schema()?;

    let name = &namespace(Kind::Postgres);
    // The backend warns about a suspicious name while it reads the variable.
    let lookup = |variable: &str| (variable == "LOCK_SCHEMA").then(|| name.clone());
    log::with_warnings(|| PostgresConfig::new("").variables(lookup).map(drop))?;

    let prefix = Kind::Postgres.prefix();
    let sql = if only_the_fence { fence_sql(name) } else { backend_sql(name) };
    print(sql.map_err(|error| Failure::setting(&error.with_variable_under(prefix)))?.as_bytes())
}

fn print(text: &[u8]) -> Result<u8, Failure> {
    match io::stdout().write_all(text) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::system("can't write", &error))
        }
        _ => Ok(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_lists_all_subcommands_and_only_existing_flags() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/cli.md");
        let page = std::fs::read_to_string(page).unwrap();
        let all = Cli::command();

        let mut flags: Vec<_> = all.get_arguments().filter_map(clap::Arg::get_long).collect();
        for command in all.get_subcommands() {
            assert!(page.contains(&format!("`{}`", command.get_name())), "{}", command.get_name());
            flags.extend(command.get_arguments().filter_map(clap::Arg::get_long));
        }
        flags.push("help");

        for quoted in page.split("`--").skip(1) {
            let flag = quoted.split([' ', '`']).next().unwrap();
            assert!(flags.contains(&flag), "docs/cli.md names --{flag}");
        }
    }
}
