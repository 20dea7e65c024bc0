//! Forwards an example's former command line to the benchmark that replaced it.
#![allow(clippy::print_stderr, reason = "a command-line tool")]

use std::{
    io,
    process::{Command, ExitCode},
};

/// Runs Cargo with these arguments in the workspace, and returns its exit code.
pub(crate) fn to_cargo(arguments: &str) -> io::Result<ExitCode> {
    eprintln!("this is now measured by `cargo {arguments}`");
    let mut cargo = Command::new(env!("CARGO"));
    let status =
        cargo.args(arguments.split(' ')).current_dir(env!("CARGO_MANIFEST_DIR")).status()?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}
