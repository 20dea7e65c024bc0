//! Makes completions and man pages from the definition of the command line. A test checks that
//! `docs/cli.md` agrees with it. Also prints the schema for PostgreSQL.

use std::io::{self, Write as _};

use clap::CommandFactory as _;
use clap_complete::Shell;
use clap_mangen::Man;
use leasehold_postgres::{BACKEND_SQL, FENCE_SQL};

use crate::{
    args::Cli,
    status::{Failure, USAGE},
};

/// Prints the script that completes command lines.
pub(crate) fn completions(shell: Shell) -> Result<u8, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "leasehold", &mut script);
    print(&script)
}

/// Prints the man page of a command, or the page that lists all commands.
pub(crate) fn page(of: Option<&str>) -> Result<u8, Failure> {
    let mut all = Cli::command();
    all.build();
    let command = match of {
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
    print(if only_the_fence { FENCE_SQL } else { BACKEND_SQL }.as_bytes())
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
    use std::{env, fs, path::Path};

    use super::*;

    /// The page, with the current help in every block that begins with `<!-- help: COMMAND -->`.
    fn renewed(page: &str) -> String {
        let mut all = Cli::command().term_width(100);
        all.build();
        let mut parts = page.split("<!-- help: ");
        let mut renewed = parts.next().unwrap().to_owned();
        for part in parts {
            let (name, rest) = part.split_once(" -->\n```text\n").unwrap();
            let (_old, rest) = rest.split_once("\n```\n").unwrap();
            let command = all.find_subcommand(name).unwrap().clone();
            let about = command.get_long_about().unwrap().clone();
            let help = command.about(about).render_help().to_string();
            let help: Vec<_> = help.lines().map(str::trim_end).collect();
            let help = help.join("\n");
            renewed += &format!("<!-- help: {name} -->\n```text\n{}\n```\n{rest}", help.trim_end());
        }
        renewed
    }

    /// `LEASEHOLD_WRITE_DOCS=1 cargo test -p leasehold-cli manual` updates the page.
    #[test]
    fn the_page_says_what_help_says() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/cli.md");
        let page = fs::read_to_string(&path).unwrap();
        let renewed = renewed(&page);
        if env::var_os("LEASEHOLD_WRITE_DOCS").is_some() {
            fs::write(&path, &renewed).unwrap();
        } else {
            assert!(page == renewed, "docs/cli.md: LEASEHOLD_WRITE_DOCS=1 writes it anew");
        }
        for command in Cli::command().get_subcommands() {
            let marker = format!("<!-- help: {} -->", command.get_name());
            assert!(page.contains(&marker), "docs/cli.md has no {marker}");
        }
    }
}
