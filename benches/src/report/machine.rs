//! Describes the machine and the date of a measurement.

use std::{fmt, process::Command};

use leasehold_test_servers::server::binary;

/// The conditions that can affect a result.
#[derive(Clone)]
pub(crate) struct Machine {
    date: String,
    cores: usize,
    processor: String,
    /// Such as `Redis 7.0.15`.
    pub(crate) server: String,
    /// Such as `rustc 1.95, x86_64 linux`.
    pub(crate) compiler: String,
}

impl Machine {
    pub(crate) fn detect() -> Self {
        let processors = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let processor = processors.lines().find_map(|line| line.strip_prefix("model name"));
        let rust = first_line_of(Command::new("rustc").arg("--version"));
        let minor = rust.splitn(3, '.').take(2).collect::<Vec<_>>().join(".");
        Self {
            date: first_line_of(Command::new("date").args(["-u", "+%Y-%m-%d"])),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            processor: processor.unwrap_or("unknown").trim_matches(['\t', ' ', ':']).to_owned(),
            server: server(&first_line_of(Command::new(binary()).arg("--version"))),
            compiler: format!("{minor}, {} {}", std::env::consts::ARCH, std::env::consts::OS),
        }
    }

    /// The server with its major version alone, such as `Redis 7`.
    pub(crate) fn major_server(&self) -> &str {
        self.server.split('.').next().unwrap_or_default()
    }
}

/// Everything but the server, which varies between the tables of one run.
impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { date, cores, processor, compiler, .. } = self;
        write!(f, "{date} with {cores} cores ({processor}), {compiler}")
    }
}

/// `Redis server v=7.0.15 sha=…` is Redis 7.0.15.
fn server(version: &str) -> String {
    let mut words = version.split(' ');
    let name = words.next().unwrap_or_default();
    format!("{name} {}", words.find_map(|word| word.strip_prefix("v=")).unwrap_or("unknown"))
}

/// The first line that a program prints.
fn first_line_of(command: &mut Command) -> String {
    let output = command.output().map(|output| output.stdout).unwrap_or_default();
    let text = String::from_utf8_lossy(&output);
    match text.lines().next() {
        Some(line) if !line.trim().is_empty() => line.trim().to_owned(),
        _ => format!("no {}", command.get_program().to_string_lossy()),
    }
}
