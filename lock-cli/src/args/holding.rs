//! The arguments of `run` and `elect`.

use std::{ffi::OsString, time::Duration};

use clap::Args;

/// Runs a command while no other host does.
///
/// Waits for KEY, runs COMMAND, and frees KEY. The lease of KEY is renewed while COMMAND runs. If
/// it can't be renewed, COMMAND is stopped before anybody else can have KEY.
#[derive(Debug, Args)]
#[command(after_help = STATUSES, override_usage = "\
    leasehold run [OPTIONS] <KEY> [--] <COMMAND>...\n       \
    leasehold run [OPTIONS] <KEY> -c <STRING>")]
pub(crate) struct Run {
    /// What is locked: any text, the same on every host
    pub(crate) key: String,

    #[command(flatten)]
    pub(crate) program: Program,

    /// Don't wait if KEY is held
    #[arg(short, long, visible_alias = "nb", conflicts_with = "wait")]
    pub(crate) nonblock: bool,

    /// Wait for KEY for so long at most; 0 is --nonblock [default: for ever, with --min-hold 0]
    #[arg(short, long, visible_alias = "timeout", value_name = "TIME", value_parser = time)]
    pub(crate) wait: Option<Duration>,

    /// The exit status if KEY is held and nothing was run
    #[arg(short = 'E', long, value_name = "STATUS", default_value_t = crate::status::HELD)]
    pub(crate) conflict_exit_code: u8,

    /// Exclusive: nobody else holds KEY. The default
    #[arg(short = 'x', short_alias = 'e', long, conflicts_with_all = ["shared", "limit"])]
    pub(crate) exclusive: bool,

    /// Shared: others who say the same hold KEY too
    #[arg(short, long, conflicts_with = "limit")]
    pub(crate) shared: bool,

    /// At most N hold KEY at once; the same N on every host
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u32>,

    /// Keep KEY taken for so long from the start, also if COMMAND ends sooner: hosts whose clocks
    /// differ by less run it once
    #[arg(long, value_name = "TIME", value_parser = time, default_value = "0")]
    pub(crate) min_hold: Duration,

    /// For how long to try again while the server is away or restarts [default: 90, but within -w,
    /// and with -n only for half of --min-hold and to free KEY]
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(crate) server_wait: Option<Duration>,

    #[command(flatten)]
    pub(crate) lease: Lease,

    /// Accepted for `flock` lines: COMMAND never holds the lock itself
    #[arg(short = 'o', long = "close", hide = true)]
    pub(crate) close: bool,

    /// Refused: see [`Run::refused`].
    #[arg(short = 'F', long, hide = true)]
    no_fork: bool,

    /// Refused: see [`Run::refused`].
    #[arg(short, long, hide = true)]
    unlock: bool,
}

impl Run {
    /// The error message for an unsupported `flock` option, if one was given.
    pub(crate) fn refused(&self) -> Option<&'static str> {
        if self.no_fork {
            return Some("--no-fork is not possible: somebody must renew the lease");
        }
        let unlock = "--unlock is not needed: KEY is free when COMMAND ends; `leasehold revoke` takes it from another";
        self.unlock.then_some(unlock)
    }
}

/// Runs a command on one host for as long as there is one that can.
///
/// Of the hosts that say the same NAME one runs COMMAND. If that host dies, or can't renew its
/// lease, another one does. This waits for ever, also for a server that is away, and stands again
/// after a loss. The exit status is that of COMMAND.
#[derive(Debug, Args)]
#[command(after_help = STATUSES, mut_arg("command", |arg| arg.required_unless_present("listen")), override_usage = "\
    leasehold elect [OPTIONS] <NAME> [--] <COMMAND>...\n       \
    leasehold elect [OPTIONS] <NAME> -c <STRING>\n       \
    leasehold elect --listen [--json] <NAME>")]
pub(crate) struct Elect {
    /// The election: a key like that of `run`
    pub(crate) name: String,

    #[command(flatten)]
    pub(crate) program: Program,

    /// Run nothing: print who leads, and each change from then on
    #[arg(short, long, conflicts_with_all = ["command", "shell"])]
    pub(crate) listen: bool,

    /// With --listen, print an object a line for programs
    #[arg(long, requires = "listen")]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) lease: Lease,
}

/// What is run.
#[derive(Debug, Args)]
pub(crate) struct Program {
    /// Run this text by $SHELL, or /bin/sh
    #[arg(short = 'c', long = "command", value_name = "STRING", conflicts_with = "command")]
    pub(crate) shell: Option<OsString>,

    /// What is run, with its arguments
    #[arg(required_unless_present = "shell", trailing_var_arg = true)]
    pub(crate) command: Vec<OsString>,

    /// Give COMMAND the lease id too, as LEASEHOLD_OWNER. It is a secret: who has it can free KEY
    #[arg(long)]
    pub(crate) pass_lease_id: bool,

    /// Keep KEY until what COMMAND leaves in the background has ended too
    #[arg(long)]
    pub(crate) wait_for_all: bool,

    /// Pass signals on to the first process of COMMAND alone, so that a service can reload or drain
    /// its workers. A lost lease still ends all of them
    #[arg(long)]
    pub(crate) signal_first: bool,
}

/// How the lease is held.
#[derive(Debug, Args)]
pub(crate) struct Lease {
    /// For how long KEY stays taken if this host dies [default: 30]
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    pub(crate) ttl: Option<Duration>,

    /// When COMMAND is stopped: from TERM to KILL; at most a quarter of the ttl [default: 5, or a
    /// quarter of the ttl]
    #[arg(short, long, value_name = "TIME", value_parser = time)]
    pub(crate) kill_after: Option<Duration>,

    /// What others see as the holder [default: the file name of COMMAND]
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,

    /// Say on stderr who is waited for, what was held for how long, and what the library warns of
    #[arg(long)]
    pub(crate) verbose: bool,
}

/// The arguments of the watchdog process, which terminates the command if `leasehold` is killed or
/// frozen.
#[cfg(unix)]
#[derive(Debug, clap::Parser)]
pub(crate) struct Watchdog {
    #[arg(value_parser = time)]
    pub(crate) kill_after: Duration,
    /// Whether the command has a process group of its own.
    #[arg(long)]
    pub(crate) grouped: bool,
}

#[cfg(unix)]
impl Watchdog {
    /// The `argv[0]` that makes this executable run as the watchdog.
    pub(crate) const NAME: &str = "leasehold-guard";
}

const STATUSES: &str = "\
TIME is seconds (1.5), or has a unit (300ms, 5m).

COMMAND finds LEASEHOLD_KEY, LEASEHOLD_TOKEN and LEASEHOLD_FENCE_NAME in its environment.

Exit status:
  of COMMAND; 128+N if signal N ended it
  75   KEY is held, nothing was run (-E)
  69   the server is away, nothing was run
  79   the lease was lost, COMMAND was stopped
  64   bad usage
  70   an error of leasehold itself
  71   the system refused something, such as a process
  77   a login or a certificate was refused
  78   the server or a setting is not fit
  126  COMMAND can't be run
  127  COMMAND was not found";

/// Seconds, as `flock` and `timeout` take them, or a time with its unit.
fn time(text: &str) -> Result<Duration, String> {
    leasehold::setting::parse(text).map_err(|bound| format!("must be {bound}"))
}

/// As [`time`], and warns of a number that may be meant as milliseconds. Other flags don't:
/// `-w 86400` is usual in a line of cron, which would mail the warning.
fn ttl(text: &str) -> Result<Duration, String> {
    crate::log::with_warnings(|| time(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_seconds_or_has_a_unit() {
        assert_eq!(time("1.5"), Ok(Duration::from_millis(1_500)));
        assert_eq!(time("0"), Ok(Duration::ZERO));
        assert_eq!(time("5m"), Ok(Duration::from_secs(300)));
        for text in ["", "-1", "inf", "NaN", "1e300", "5 apples"] {
            assert!(time(text).is_err(), "{text:?}");
        }
    }
}
