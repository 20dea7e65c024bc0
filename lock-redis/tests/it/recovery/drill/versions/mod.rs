//! Drills with the last release. `./test versions` builds their program with both versions.

mod faults;
mod fleet;
mod traffic;

use std::{
    env,
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdout, Command, Stdio},
    thread,
};

use super::*;

#[derive(Clone, Copy, Debug)]
enum Version {
    Released,
    Today,
}

impl Version {
    const BOTH: [Self; 2] = [Self::Released, Self::Today];

    /// Returns a command for `lock-testkit/released/side`.
    fn program(self) -> Command {
        let variable = match self {
            Self::Released => "LEASEHOLD_SIDE_RELEASED",
            Self::Today => "LEASEHOLD_SIDE_TODAY",
        };
        Command::new(env::var(variable).expect(variable))
    }
}

/// A process of that program that takes commands, and is killed on drop.
struct Remote {
    child: Child,
    responses: BufReader<ChildStdout>,
}

impl Remote {
    fn start(version: Version, url: &str) -> Self {
        let mut program = version.program();
        let mut child =
            program.arg(url).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let responses = BufReader::new(child.stdout.take().unwrap());
        Self { child, responses }
    }

    fn call(&mut self, command: &str) -> u64 {
        writeln!(self.child.stdin.as_ref().unwrap(), "{command}").unwrap();
        let mut response = String::new();
        self.responses.read_line(&mut response).unwrap();
        response.trim().parse().expect(command)
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        let _gone = self.child.kill();
        let _gone = self.child.wait();
    }
}
