//! Runs generated programs of lock operations, checks what was recorded, and shrinks what fails.
//!
//! ```text
//! cargo run --release -p leasehold-testkit --example torture          # in memory, 10 s
//! cargo run --release -p leasehold-testkit --example torture -- --redis redis://127.0.0.1:6379 --seconds 60
//! cargo run --release -p leasehold-testkit --example torture -- --programs 1000000 --seconds 3600    # a million
//! cargo run -p leasehold-testkit --example torture -- --replay 'try a x 20ms; +20ms extend 1 20ms'
//! ```
//!
//! A failing program is minimized and printed with the command that replays it. Failures on a real
//! server can be intermittent, so shrinking there stops after 20 s, and a program counts as failing
//! if any of 12 runs fails. `--replay` uses the same number of runs.
//!
//! The last line is `torture: programs=… ops=… violations=…`. The exit status is 0 if nothing was
//! found, 1 for violations, 2 for a usage error or an unreachable server, and 4 if the run was
//! inconclusive because no request was ever rejected or no lease ever expired.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command")]

mod memory;
mod redis;
mod tally;

use std::{process::ExitCode, time::Duration};

use clap::Parser;
use indicatif::{ProgressBar, ProgressStyle};
use leasehold::Runtime;
use leasehold_testkit::{
    __internal::{Profile, generate},
    suite::Program,
};

/// Runs generated programs of lock operations on a backend and checks what was recorded.
#[derive(Debug, Parser)]
struct Arguments {
    /// A server to run on, in real time; without it the memory backend runs on a virtual clock.
    #[arg(long, value_name = "URL")]
    redis: Option<String>,
    /// How long to run.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Decides the programs; the same seed gives the same programs.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Ends after so many programs, if that is sooner.
    #[arg(long, default_value_t = u64::MAX, hide_default_value = true)]
    programs: u64,
    /// Runs one program: its text, or the profile and seed that made it, as in `grid:17`.
    #[arg(long, value_name = "PROGRAM")]
    replay: Option<String>,
}

/// The time limit, the first seed, and the greatest number of programs.
#[derive(Clone, Copy, Debug)]
struct SearchOptions {
    seconds: u64,
    seed: u64,
    programs: u64,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let replay = match arguments.replay.as_deref().map(parse_program).transpose() {
        Ok(replay) => replay,
        Err(message) => return report_error(&message),
    };

    let Arguments { seconds, seed, programs, .. } = arguments;
    let options = SearchOptions { seconds, seed, programs };
    let ran = match (&arguments.redis, &replay) {
        (None, None) => Ok(memory::run(options)),
        (None, Some(program)) => Ok(memory::replay(program)),
        (Some(url), replay) => redis::run(url, options, replay.as_ref()),
    };

    match ran {
        Ok(tally) => tally.conclude(replay.is_some()),
        Err(error) => report_error(&error.to_string()),
    }
}

fn report_error(message: &str) -> ExitCode {
    eprintln!("torture: {message}");
    ExitCode::from(2)
}

/// Parses a program's text, or generates it from `PROFILE:SEED`.
fn parse_program(text: &str) -> Result<Program, String> {
    let Some((profile, seed)) = text.split_once(':') else {
        return text
            .parse()
            .map_err(|error: leasehold_testkit::suite::ParseProgramError| error.to_string());
    };

    let profile: Profile = profile.parse().map_err(|error: leasehold::Error| error.to_string())?;
    let seed = seed.parse().map_err(|_| format!("`{seed}` is no seed"))?;
    Ok(generate(profile, seed))
}

/// A progress bar of seconds. It is hidden without a terminal.
fn bar(options: SearchOptions) -> ProgressBar {
    let bar = ProgressBar::new(options.seconds);
    let style = ProgressStyle::with_template("{wide_bar} {pos}/{len} s  {msg}");
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// Tracks the time limit of a search.
#[derive(Debug)]
struct Timer {
    runtime: Runtime,
    start: leasehold::Timestamp,
    length: Duration,
}

impl Timer {
    fn new(seconds: u64) -> Self {
        let runtime = Runtime::tokio();
        let start = runtime.now();
        Self { runtime, start, length: Duration::from_secs(seconds) }
    }

    fn elapsed(&self) -> Duration {
        self.runtime.now().since(self.start)
    }

    fn has_expired(&self) -> bool {
        self.elapsed() >= self.length
    }
}
