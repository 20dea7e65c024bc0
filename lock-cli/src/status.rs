//! Exit statuses, and error messages on stderr.

use std::{error::Error as _, fmt::Display, io::Write as _, process::ExitStatus};

use leasehold::{__internal::Excerpt, Error, ErrorKind};

use crate::redact::redact;

/// Bad usage: `EX_USAGE` of `sysexits.h`. The other numbers up to 78 are from there, too.
pub(crate) const USAGE: u8 = 64;
/// The server is unreachable or in quarantine.
pub(crate) const UNAVAILABLE: u8 = 69;
/// A bug, or a malformed response.
pub(crate) const INTERNAL: u8 = 70;
/// An operating system error.
pub(crate) const SYSTEM: u8 = 71;
/// The key is held.
pub(crate) const HELD: u8 = 75;
/// Authentication failed, or a permission is missing.
pub(crate) const DENIED: u8 = 77;
/// The server is unsuitable, or a setting is invalid.
pub(crate) const CONFIG: u8 = 78;
/// The lease was lost, and the command stopped. The numbers of `sysexits.h` end at 78.
pub(crate) const LOST: u8 = 79;
/// The command can't be run. `env`, `nice` and `timeout` use the same number.
pub(crate) const NOT_RUN: u8 = 126;
/// The command was not found.
pub(crate) const NOT_FOUND: u8 = 127;

/// The exit status of a command, as a shell reports it.
pub(crate) fn of(status: ExitStatus) -> u8 {
    #[cfg(unix)]
    if let Some(signal) = std::os::unix::process::ExitStatusExt::signal(&status) {
        return of_signal(signal);
    }
    status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// The exit status that a shell reports for a process that a signal has ended.
pub(crate) fn of_signal(signal: i32) -> u8 {
    u8::try_from(128_i32.saturating_add(signal)).unwrap_or(u8::MAX)
}

/// Whether a signal has killed the command, or a script reports that SIGKILL or SIGTERM has killed
/// one of its steps. Other statuses above 128 are ordinary failures, such as 141 under `pipefail`.
pub(crate) fn is_killed(status: ExitStatus) -> bool {
    matches!(status.code(), None | Some(137 | 143))
}

/// Ends this process by `signal`, or returns if it must exit instead.
#[cfg(unix)]
fn exit_by_signal(signal: i32) {
    // QUIT would leave a core dump, and the first process of a container can't end itself so.
    if signal != signal_hook::consts::SIGQUIT && !rustix::process::getpid().is_init() {
        let _exits_instead = signal_hook::low_level::emulate_default_handler(signal);
    }
}

#[cfg(not(unix))]
const fn exit_by_signal(_signal: i32) {}

/// Like [`print_stderr`], but never blocks on a full pipe. Use it while supervising a command.
pub(crate) fn print_stderr_in_background(line: String) {
    let _best_effort = std::thread::Builder::new().spawn(move || print_stderr(line));
}

/// Prints a line to stderr, prefixed with the program's name.
pub(crate) fn print_stderr(line: impl Display) {
    print_stderr_lines([redact(&line.to_string()).as_str()]);
}

/// Escapes control characters, so that a user-supplied name can't control the terminal.
fn print_stderr_lines<'a>(lines: impl IntoIterator<Item = &'a str>) {
    let mut text = "leasehold: ".to_owned();
    for line in lines {
        for character in line.chars() {
            match character.is_control() {
                true => text.extend(character.escape_default()),
                false => text.push(character),
            }
        }
        text.push('\n');
    }

    // The text is one write, so that output of the command can't split it.
    let _nobody_reads = std::io::stderr().write_all(text.as_bytes());
}

/// Why the program ends without success.
#[derive(Debug)]
pub(crate) struct Failure {
    status: u8,
    /// `None` if the status says enough, since cron mails every line.
    line: Option<String>,
    /// The signal to end by, in place of the status.
    signal: Option<i32>,
}

impl Failure {
    pub(crate) fn new(status: u8, line: impl Into<String>) -> Self {
        Self { status, line: Some(line.into()), signal: None }
    }

    /// The same failure with a changed line.
    pub(crate) fn map_line(self, change: impl FnOnce(String) -> String) -> Self {
        Self { line: self.line.map(change), ..self }
    }

    /// A failure that prints nothing.
    pub(crate) const fn silent(status: u8) -> Self {
        Self { status, line: None, signal: None }
    }

    /// The end by a signal that this process has received. A shell goes on with its script after
    /// Ctrl-C unless the program that it waits for ends by that signal.
    pub(crate) fn signalled(signal: i32) -> Self {
        Self { signal: Some(signal), ..Self::silent(of_signal(signal)) }
    }

    /// Something that the system refused.
    pub(crate) fn system(what: &str, error: &std::io::Error) -> Self {
        Self::new(SYSTEM, format!("{what}: {error}"))
    }

    /// Prints a usage error, or the help or version text that was requested.
    pub(crate) fn from_clap(error: &clap::Error) -> Result<u8, Self> {
        if !error.use_stderr() {
            let _nobody_reads = error.print();
            return Ok(0);
        }

        let text = error.context().fold(redact(&error.to_string()), |text, (_, value)| {
            let value = redact(&value.to_string());
            text.replace(&value, &Excerpt(&value).to_string())
        });
        let text = text.strip_prefix("error: ").unwrap_or(&text);
        print_stderr_lines(text.trim_end().lines());
        Err(Self::silent(USAGE))
    }

    /// A setting from the environment, or from a file, that is refused.
    pub(crate) fn setting(error: &Error) -> Self {
        Self::new(CONFIG, with_cli_names(error))
    }

    /// Prints the line, and ends by the signal or returns the exit status.
    pub(crate) fn report(self) -> u8 {
        if let Some(line) = self.line {
            print_stderr(line);
        }
        if let Some(signal) = self.signal {
            exit_by_signal(signal);
        }
        self.status
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let status = match error.kind() {
            ErrorKind::Invalid => USAGE,
            ErrorKind::Contended => HELD,
            ErrorKind::Unavailable => UNAVAILABLE,
            ErrorKind::Denied => DENIED,
            ErrorKind::LeaseLost => LOST,
            ErrorKind::Foreign
            | ErrorKind::LimitMismatch
            | ErrorKind::FenceRegressed
            | ErrorKind::Unsupported => CONFIG,
            _ => INTERNAL,
        };

        let mut line = with_cli_names(&error);
        let cause = error.source().map(ToString::to_string);
        if let Some(cause) = cause.filter(|cause| !line.contains(cause)) {
            line.push_str(&format!(": {cause}"));
        }
        Self::new(status, line)
    }
}

/// The error's message, with the library's setting names replaced by the CLI's flags and variables.
fn with_cli_names(error: &Error) -> String {
    let mut text = error.to_string();
    for (setting, cli_name) in [
        ("root_certificate", "--cacert"),
        ("client_certificate", "--cert"),
        ("client_key", "--key"),
        ("unsafe_settings", "LEASEHOLD_REDIS_UNSAFE_SETTINGS"),
        ("sentinel_user", "LEASEHOLD_REDIS_SENTINEL_USER"),
        ("sentinel_password", "LEASEHOLD_REDIS_SENTINEL_PASSWORD"),
    ] {
        text = text.replace(&format!("`{setting}`"), cli_name);
        if !text.contains("variable=") {
            text = text.replace(&format!("invalid {setting}"), &format!("invalid {cli_name}"));
        }
    }
    text
}
