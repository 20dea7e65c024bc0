//! Runs the `alert_drill` example under its former name.
#![allow(clippy::print_stderr, reason = "a program for people")]

use std::{
    env, io,
    process::{Command, ExitCode},
};

fn main() -> io::Result<ExitCode> {
    eprintln!("the example `week` is now called `alert_drill`");

    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    let status = Command::new(env!("CARGO"))
        .args(["run", "--manifest-path", manifest, "--example", "alert_drill", "--"])
        .args(env::args_os().skip(1))
        .status()?;

    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}
