//! Checks recorded histories: `check_history FILE… [OPTION…]`.
//!
//! For a recording of a server, give the bounds of the server's clock: `--slack-us N` (leases may
//! end up to this much late), `--rate-ppm N` (the clock runs up to this much faster or slower than
//! the recorder's) and `--jitter-us N` (the clock steps by up to this much). Add `--any-order` if
//! waiters may have lost their place in the queue, because their subscription broke or their
//! process stopped.
//!
//! The first line of the output is `ok|violation|unknown ops=N keys=K`. Then comes the report.
//! `--html FILE` also writes the report as a page for a browser, whatever the verdict. Several
//! files are merged as recordings of several processes on one machine. Exit status: 0 ok, 1
//! violation, 3 unknown (the limit of configurations was reached), 2 unreadable input or arguments,
//! or a page that could not be written.

#![expect(clippy::print_stderr, reason = "a command")]

use std::fs::File;
use std::io::{BufReader, Write};
use std::process::ExitCode;

use leasehold_testkit::history::{
    History, HistoryError, Limits, Options, Policy, Replay, Report, Slack, Verdict, check, html,
};

pub(crate) struct Arguments {
    pub(crate) files: Vec<String>,
    options: Options,
    html: Option<String>,
}

pub(crate) fn parse_arguments(
    mut arguments: impl Iterator<Item = String>,
) -> Result<Arguments, String> {
    let mut files = Vec::new();
    let mut slack = Slack::EXACT;
    let mut policy = Policy::STRICT;
    let mut limits = Limits::default();
    let mut html = None;

    while let Some(argument) = arguments.next() {
        let mut value =
            |expected| arguments.next().ok_or_else(|| format!("{argument} needs a {expected}"));
        let mut number = || {
            let text = value("number")?;
            text.parse::<u64>().map_err(|error| format!("{argument} {}: {error}", excerpt(&text)))
        };

        match argument.as_str() {
            "--slack-us" => slack.resolution_ns = number()?.saturating_mul(1_000),
            "--jitter-us" => slack.jitter_ns = number()?.saturating_mul(1_000),
            "--rate-ppm" => slack.rate_ppm = rate(number()?)?,
            "--any-order" => policy.fifo = false,
            "--limit" => limits.explored = number()?,
            "--html" => html = Some(value("file")?),
            option if option.starts_with("--") => {
                return Err(format!("unknown option {}", excerpt(option)));
            }
            _ => files.push(argument),
        }
    }

    if files.is_empty() {
        return Err("no file given".to_owned());
    }
    Ok(Arguments { files, options: Options { slack, policy, limits }, html })
}

/// The start of an argument, escaped so that it is safe to print.
fn excerpt(argument: &str) -> String {
    const MAX_CHARS: usize = 200;

    let escape = |character: char| match character {
        '\\' | '\'' | '"' => character.to_string(),
        _ => character.escape_debug().to_string(),
    };
    let start: String = argument.chars().take(MAX_CHARS).map(escape).collect();
    if argument.chars().count() > MAX_CHARS { start + "…" } else { start }
}

fn rate(ppm: u64) -> Result<u32, String> {
    let rate = u32::try_from(ppm).ok().filter(|rate| *rate < 1_000_000);
    rate.ok_or_else(|| format!("--rate-ppm {ppm}: must be below 1000000"))
}

pub(crate) fn read_history(files: &[String]) -> Result<History, String> {
    let mut parts = Vec::new();
    for file in files {
        let name = excerpt(file);
        let describe = |error: HistoryError| match error {
            HistoryError::Io(cause) => format!("{name}: {cause}"),
            error => format!("{name}: {error}"),
        };
        let input = File::open(file).map_err(|error| format!("{name}: {error}"))?;
        parts.push(History::read_from(BufReader::new(input)).map_err(describe)?);
    }

    let history = match parts.len() {
        1 => parts.remove(0),
        _ => History::merge(&parts).map_err(|error| error.to_string())?,
    };
    Ok(history.with_seen_waiters())
}

fn main() -> ExitCode {
    let usage = "usage: check_history FILE… [--slack-us N] [--rate-ppm N] [--jitter-us N] [--any-order] [--limit N] [--html FILE]";
    let arguments = match parse_arguments(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(message) => {
            eprintln!("{message}\n{usage}");
            return ExitCode::from(2);
        }
    };

    let history = match read_history(&arguments.files) {
        Ok(history) => history,
        Err(message) => {
            eprintln!("{message}");
            return ExitCode::from(2);
        }
    };

    let checked = check(&history, &arguments.options);
    let report = Report::new(&history, &arguments.options, &checked, Replay::default());
    if let Some(path) = &arguments.html
        && let Err(error) = std::fs::write(path, html(&history, &report, &[]))
    {
        eprintln!("{}: {error}", excerpt(path));
        return ExitCode::from(2);
    }

    // The reader of a pipe may stop after the first line.
    write!(std::io::stdout(), "{report}").ok();
    match checked.verdict {
        Verdict::Ok => ExitCode::SUCCESS,
        Verdict::Violation(_) => ExitCode::from(1),
        Verdict::Unknown(_) => ExitCode::from(3),
    }
}
