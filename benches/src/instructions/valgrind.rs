//! Counting with Valgrind.

use std::process::{Command, Output};

use crate::Outcome;

#[derive(Clone, Copy)]
pub(super) enum Count {
    Instructions,
    Allocations,
}

impl Count {
    /// What counts in the program that is added to it.
    pub(super) fn command(self) -> Command {
        let valgrind = std::env::var_os("LEASEHOLD_VALGRIND").unwrap_or_else(|| "valgrind".into());
        let mut valgrind = Command::new(valgrind);
        valgrind.arg("--fair-sched=yes").args(match self {
            Self::Instructions => {
                ["--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=/dev/null"]
            }
            Self::Allocations => ["--tool=dhat", "--num-callers=1", "--dhat-out-file=/dev/null"],
        });
        valgrind
    }

    /// From what it prints at its end: `I refs: 1,234`, or `Total: 56 bytes in 7 blocks`.
    pub(super) fn read(self, output: &Output) -> Outcome<f64> {
        let before = match self {
            Self::Instructions => "refs:",
            Self::Allocations => "bytes in",
        };
        let said = String::from_utf8_lossy(&output.stderr);
        let count = said.split_once(before).and_then(|(_, rest)| rest.split_whitespace().next());
        let count = count.filter(|_| output.status.success());
        Ok(count.ok_or_else(|| format!("valgrind failed: {said}"))?.replace(',', "").parse()?)
    }

    /// Of this program, as a worker with these arguments.
    ///
    /// Valgrind runs one thread at a time. If a thread that is woken could take over at once, it
    /// would sleep again after each answer, more or less often as the machine is busy. So the
    /// worker gets one core, and a scheduling policy without such preemption.
    pub(super) fn of_worker(self, arguments: &[&str]) -> Outcome<f64> {
        let (valgrind, mut worker) = (self.command(), Command::new("taskset"));
        worker.args(["--cpu-list", &first_core()?, "chrt", "--batch", "0"]);
        worker.arg(valgrind.get_program()).args(valgrind.get_args());
        worker.arg(std::env::current_exe()?).arg(super::WORKER).args(arguments);
        self.read(&worker.output().map_err(|error| format!("can't run `taskset`: {error}"))?)
    }
}

/// Schedules a running server like a worker. On another core, its responses would overtake the slow
/// worker at random, and the worker would send more and smaller groups.
pub(super) fn share_core_with_workers(pid: &str) -> Outcome<()> {
    let core = first_core()?;
    for (program, arguments) in
        [("taskset", ["--cpu-list", "--pid", &core, pid]), ("chrt", ["--batch", "--pid", "0", pid])]
    {
        let output = Command::new(program).args(arguments).output();
        let output = output.map_err(|error| format!("can't run `{program}`: {error}"))?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
    }
    Ok(())
}

/// The number of a core that this process may use.
fn first_core() -> Outcome<String> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let (_, cores) = status.split_once("Cpus_allowed_list:").ok_or("no list of cores")?;
    Ok(cores.trim_start().chars().take_while(char::is_ascii_digit).collect())
}

pub(super) fn missing(error: &std::io::Error) -> String {
    format!("can't run `valgrind` (install it, or set LEASEHOLD_VALGRIND): {error}")
}

/// The count for one turn, from the difference of two runs, so that starting counts for nothing.
pub(super) fn per_turn([few, many]: [u64; 2], count: impl Fn(u64) -> Outcome<f64>) -> Outcome<f64> {
    Ok((count(many)? - count(few)?) / (many - few) as f64)
}
