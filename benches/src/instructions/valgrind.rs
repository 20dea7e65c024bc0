//! Runs programs under Valgrind, and reads their counts.

use std::process::{Command, Output};

use crate::Outcome;

#[derive(Clone, Copy)]
pub(super) enum Count {
    Instructions,
    Allocations,
}

impl Count {
    /// The Valgrind command, to which the caller appends the program.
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

    /// Parses Valgrind's summary: `I refs: 1,234`, or `Total: 56 bytes in 7 blocks`.
    pub(super) fn read(self, output: &Output) -> Outcome<f64> {
        let label = match self {
            Self::Instructions => "refs:",
            Self::Allocations => "bytes in",
        };
        let stderr = String::from_utf8_lossy(&output.stderr);
        let count = stderr.split_once(label).and_then(|(_, rest)| rest.split_whitespace().next());
        let count = count.filter(|_| output.status.success());
        Ok(count.ok_or_else(|| format!("valgrind failed: {stderr}"))?.replace(',', "").parse()?)
    }

    /// Measures this program, run as a worker with these arguments.
    ///
    /// Valgrind runs one thread at a time. If a woken thread could preempt the running one, the
    /// number of its sleeps would depend on the machine's load. The worker therefore gets one core,
    /// and a scheduling policy without such preemption.
    pub(super) fn of_worker(self, arguments: &[&str]) -> Outcome<f64> {
        let (valgrind, mut worker) = (self.command(), Command::new("taskset"));
        worker.args(["--cpu-list", &first_core()?, "chrt", "--batch", "0"]);
        worker.arg(valgrind.get_program()).args(valgrind.get_args());
        worker.arg(std::env::current_exe()?).arg(super::WORKER).args(arguments);
        self.read(&worker.output().map_err(|error| format!("can't run `taskset`: {error}"))?)
    }
}

/// Schedules a running server like a worker. On another core, its responses would overtake the slow
/// worker at random, and the worker would send more and smaller batches.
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

pub(super) fn cannot_run(error: &std::io::Error) -> String {
    format!("can't run `valgrind` (install it, or set LEASEHOLD_VALGRIND): {error}")
}

/// The count per iteration. It is the difference between two runs, which excludes the startup cost.
pub(super) fn per_iteration(
    [few, many]: [u64; 2],
    count: impl Fn(u64) -> Outcome<f64>,
) -> Outcome<f64> {
    Ok((count(many)? - count(few)?) / (many - few) as f64)
}
