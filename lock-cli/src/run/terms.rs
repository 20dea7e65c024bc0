//! How a lease is acquired and held. Flags win over the environment, and both over the defaults of
//! the command.

use std::{env, path::Path, time::Duration};

use leasehold::{Config, ConfigBuilder, Limit, LockKey, Mode};

use crate::{
    args::{Elect, Lease, Program, Run},
    status::{Failure, HELD, USAGE},
};

/// The prefix of the environment variables for locks.
const VARIABLES: &str = "LEASEHOLD_";

/// The time from TERM to KILL, if the ttl is long enough.
const KILL_AFTER: Duration = Duration::from_secs(5);

/// How long `run` tries to reach the server.
const SERVER_WAIT: Duration = Duration::from_secs(90);

/// How to acquire a lease, and how to hold it.
#[derive(Clone, Debug)]
pub(crate) struct Terms {
    pub(crate) key: LockKey,
    /// Has the ttl, the label and the wait. Its `expiring_before` is `kill_after`.
    pub(crate) config: Config,
    pub(crate) mode: Mode,
    pub(crate) min_hold: Duration,
    /// The time from TERM to KILL.
    pub(crate) kill_after: Duration,
    /// How long the server may be away before the command starts.
    pub(crate) server_wait: Duration,
    /// How long the wait for server and key may take together, if `--wait` bounds both.
    pub(crate) whole_wait: Option<Duration>,
    /// How long the server may be away when the command has ended.
    pub(crate) release_wait: Duration,
    /// Whether the key is kept for what the command leaves in the background.
    pub(crate) wait_for_all: bool,
    /// The exit status if the key is held.
    pub(crate) conflict: u8,
    pub(crate) verbose: bool,
    /// Whether to wait for the key again after a loss.
    pub(crate) again: bool,
}

impl Terms {
    pub(crate) fn of_run(args: &Run) -> Result<Self, Failure> {
        let mode = match args.limit {
            Some(limit) => Mode::Shared { limit: Limit::new(limit)? },
            None if args.shared => Mode::READ,
            None => Mode::Exclusive,
        };
        let (config, kill_after) = config(&args.lease, &args.program)?;
        // With a minimum hold, the default is not to wait. Otherwise each host would wait until the
        // hold is over, and run the command again.
        let once = args.nonblock || !args.min_hold.is_zero() && args.wait.is_none();
        let wait = if once { Some(Duration::ZERO) } else { args.wait };
        let wait = wait.unwrap_or_else(|| config.wait());
        // All hosts ask at about the same time, and would all skip the job for a restart.
        let patience = if wait.is_zero() && mode.is_exclusive() { args.min_hold / 2 } else { wait };
        Ok(Self {
            key: LockKey::new(&args.key)?,
            config: ConfigBuilder::from(config).wait(wait).build()?,
            mode,
            min_hold: args.min_hold,
            kill_after,
            server_wait: args.server_wait.unwrap_or_else(|| SERVER_WAIT.min(patience)),
            whole_wait: (args.server_wait.is_none() && !wait.is_zero()).then_some(wait),
            release_wait: args.server_wait.unwrap_or(SERVER_WAIT),
            wait_for_all: args.program.wait_for_all,
            conflict: args.conflict_exit_code,
            verbose: args.lease.verbose,
            again: false,
        })
    }

    /// The terms of a candidate. It waits for ever, since it may be needed later.
    pub(crate) fn of_elect(args: &Elect) -> Result<Self, Failure> {
        let (config, kill_after) = config(&args.lease, &args.program)?;
        Ok(Self {
            key: LockKey::new(&args.name)?,
            config: ConfigBuilder::from(config).wait(Duration::MAX).build()?,
            mode: Mode::Exclusive,
            min_hold: Duration::ZERO,
            kill_after,
            server_wait: Duration::MAX,
            whole_wait: None,
            release_wait: SERVER_WAIT,
            wait_for_all: args.program.wait_for_all,
            conflict: HELD,
            verbose: args.lease.verbose,
            again: true,
        })
    }
}

/// The settings of the library, and the time from TERM to KILL.
fn config(lease: &Lease, program: &Program) -> Result<(Config, Duration), Failure> {
    let defaults = Config::builder().wait(Duration::MAX).label(name(program));
    let set = crate::log::with_warnings(|| {
        // By default, the longest ttl is the one that the settings of the connection allow.
        let defaults = defaults.variables(|name| {
            (name == "MAX_TTL").then(|| env::var("LEASEHOLD_REDIS_MAX_TTL").ok()).flatten()
        });
        defaults?.env(VARIABLES)?.build()
    });
    let set = set.map_err(|error| Failure::setting(&error))?;

    let ttl = lease.ttl.unwrap_or_else(|| set.ttl().get());
    if ttl > set.max_ttl().get() {
        let variables = ["LEASEHOLD_MAX_TTL", "LEASEHOLD_REDIS_MAX_TTL"];
        let why = variables.into_iter().find(|name| env::var(name).is_ok_and(|it| !it.is_empty()));
        let line = format!(
            "--ttl can be {} at most{}, not {ttl:?}. The command may take longer: its lease is \
             renewed",
            set.max_ttl(),
            why.map(|name| format!(" ({name})")).unwrap_or_default()
        );
        return Err(Failure::new(USAGE, line));
    }
    let quarter = ttl / 4;
    let kill_after = lease.kill_after.unwrap_or_else(|| KILL_AFTER.min(quarter));
    if kill_after > quarter {
        let line = format!(
            "--kill-after can be {quarter:?} at most, a quarter of the ttl: one late renewal would end the command"
        );
        return Err(Failure::new(USAGE, line));
    }
    let before = kill_after.max(Duration::from_millis(1));
    let mut builder = ConfigBuilder::from(set).ttl(ttl).keep_alive(true).expiring_before(before);
    if let Some(label) = &lease.label {
        builder = builder.label(label);
    }
    Ok((builder.build()?, kill_after))
}

/// What others see as the holder: never arguments, which may be secret.
fn name(program: &Program) -> String {
    let first = program.command.first().map_or("sh".as_ref(), |command| Path::new(command));
    let name = first.file_name().unwrap_or(first.as_os_str()).to_string_lossy();
    let visible: String = name.chars().filter(|c| !c.is_control()).take(64).collect();
    if visible.is_empty() { "leasehold".to_owned() } else { visible }
}
