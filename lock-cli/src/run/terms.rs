//! How a lease is acquired and held. Flags win over the environment, and both over the defaults of
//! the command.

use std::{path::Path, time::Duration};

use leasehold::{
    __internal::with_min_try_timeout, Config, ConfigBuilder, Error, Limit, LockKey, Mode, Ttl,
    setting,
};

use crate::{
    args::{Elect, Lease, Program, Run},
    server::{Kind, LOCKER, given},
    status::{Failure, HELD, USAGE},
};

/// The time from TERM to KILL, if the ttl is long enough.
const KILL_AFTER: Duration = Duration::from_secs(5);

/// How long `run` tries to reach the server.
const SERVER_WAIT: Duration = Duration::from_secs(90);

/// How long a single try waits for a slow answer, if the ttl is long enough.
const ANSWER_WAIT: Duration = Duration::from_secs(10);

/// How to acquire a lease, and how to hold it.
#[derive(Clone, Debug)]
pub(crate) struct Terms {
    pub(crate) key: LockKey,
    /// Has the ttl and the label. Its `expiring_before` is `kill_after`.
    pub(crate) config: Config,
    /// How long to wait for a key that is held.
    pub(crate) key_wait: Duration,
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
    pub(crate) fn of_run(args: &Run, server: Option<Kind>) -> Result<Self, Failure> {
        let mode = match args.limit {
            Some(limit) => Mode::Shared { limit: Limit::new(limit)? },
            None if args.shared => Mode::READ,
            None => Mode::Exclusive,
        };
        // With a minimum hold, the default is not to wait. Otherwise each host would wait until the
        // hold is over, and run the command again.
        let once = args.nonblock || !args.min_hold.is_zero() && args.wait.is_none();
        let wait = if once { Some(Duration::ZERO) } else { args.wait };
        let (config, kill_after) = config(&args.lease, &args.program, wait, server)?;
        let wait = config.wait();
        // All hosts ask at about the same time, and would all skip the job for a restart.
        let patience = if wait.is_zero() && mode.is_exclusive() { args.min_hold / 2 } else { wait };
        let server_wait = args.server_wait.unwrap_or_else(|| SERVER_WAIT.min(patience));
        Ok(Self {
            key: LockKey::new(&args.key)?,
            config: if wait.is_zero() { for_one_try(config, server_wait)? } else { config },
            key_wait: wait,
            mode,
            min_hold: args.min_hold,
            kill_after,
            server_wait,
            whole_wait: (args.server_wait.is_none() && !wait.is_zero()).then_some(wait),
            release_wait: args.server_wait.unwrap_or(SERVER_WAIT),
            wait_for_all: args.program.wait_for_all,
            conflict: args.conflict_exit_code,
            verbose: args.lease.verbose,
            again: false,
        })
    }

    /// Whether hosts with these terms skip the command if this one has had the key.
    pub(crate) fn makes_others_skip(&self) -> bool {
        self.key_wait.is_zero() || !self.min_hold.is_zero()
    }

    /// How long a request that does not wait for its key waits for a slow answer. Zero for others.
    pub(crate) fn answer_wait(&self) -> Duration {
        if self.key_wait.is_zero() { answer_wait(&self.config) } else { Duration::ZERO }
    }

    /// The terms of a candidate. It waits for ever, since it may be needed later.
    pub(crate) fn of_elect(args: &Elect, server: Option<Kind>) -> Result<Self, Failure> {
        let (config, kill_after) = config(&args.lease, &args.program, Some(Duration::MAX), server)?;
        Ok(Self {
            key: LockKey::new(&args.name)?,
            config,
            key_wait: Duration::MAX,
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

/// The settings of the library, and the time from TERM to KILL. `wait` is what flags say of it.
fn config(
    lease: &Lease,
    program: &Program,
    wait: Option<Duration>,
    server: Option<Kind>,
) -> Result<(Config, Duration), Failure> {
    let set = settings(lease, program, wait, server)?;
    let ttl = set.ttl().get();
    let quarter = ttl / 4;
    let kill_after = lease.kill_after.unwrap_or_else(|| KILL_AFTER.min(quarter));
    if kill_after > quarter {
        let line = format!(
            "--kill-after can be {quarter:?} at most, a quarter of the ttl: one late renewal would end the command"
        );
        return Err(Failure::new(USAGE, line));
    }
    let before = kill_after.max(Duration::from_millis(1));
    Ok((ConfigBuilder::from(set).expiring_before(before).build()?, kill_after))
}

/// Lets a single try wait for a slow answer. If its grant were thrown away, the other hosts would
/// have skipped a job that nobody runs. The backend itself gives up on a silent server.
fn for_one_try(config: Config, server_wait: Duration) -> Result<Config, Error> {
    // To a try with a minimum hold, this `wait` is the time for the server.
    let config = ConfigBuilder::from(config).wait(server_wait).build()?;
    let timeout = answer_wait(&config);
    Ok(with_min_try_timeout(config, timeout))
}

fn answer_wait(config: &Config) -> Duration {
    match given(LOCKER, "OP_TIMEOUT") {
        Some(_) => config.op_timeout(),
        None => ANSWER_WAIT.min(config.ttl().get() / 3),
    }
}

/// Checks flags and variables together. A variable that a flag replaces is not even read.
fn settings(
    lease: &Lease,
    program: &Program,
    wait: Option<Duration>,
    server: Option<Kind>,
) -> Result<Config, Failure> {
    let is_replaced = |name: &str| match name {
        "TTL" => lease.ttl.is_some(),
        "LABEL" => lease.label.is_some(),
        "WAIT" => wait.is_some(),
        _ => matches!(name, "KEEP_ALIVE" | "EXPIRING_BEFORE"),
    };
    // On Redis, the longest ttl is by default the one that the settings of the connection allow.
    let variable_of = |name: &str| {
        let of_redis = server.filter(|it| *it == Kind::Redis && name == "MAX_TTL");
        let mut prefixes = [LOCKER].into_iter().chain(of_redis.map(Kind::prefix));
        let given = |prefix| Some((prefix, given(prefix, name)?));
        prefixes.find_map(given).filter(|_| !is_replaced(name))
    };
    let lookup = |name: &str| Some(variable_of(name)?.1);
    let refuse = |error: Error| {
        let name = error.argument().unwrap_or_default().to_uppercase();
        match variable_of(&name) {
            Some((prefix, _)) => Failure::setting(&error.with_variable_under(prefix)),
            None if is_replaced(&name) => error.into(),
            None => Failure::setting(&error),
        }
    };

    let label = lease.label.clone().unwrap_or_else(|| name(program));
    let flags = Config::builder().keep_alive(true).wait(wait.unwrap_or(Duration::MAX)).label(label);
    let mut builder = crate::log::with_warnings(|| flags.variables(lookup)).map_err(refuse)?;
    if let Some(ttl) = lease.ttl {
        let most = setting::read("max_ttl", &lookup)?.unwrap_or(Ttl::MAX.get());
        if ttl > most {
            let why = variable_of("MAX_TTL").map(|(prefix, _)| format!(" ({prefix}MAX_TTL)"));
            let line = format!(
                "--ttl can be {most:?} at most{}, not {ttl:?}. The command may take longer: its \
                 lease is renewed",
                why.unwrap_or_default()
            );
            return Err(Failure::new(USAGE, line));
        }
        builder = builder.ttl(ttl);
    }
    builder.build().map_err(refuse)
}

/// What others see as the holder: never arguments, which may be secret.
fn name(program: &Program) -> String {
    let first = program.command.first().map_or("sh".as_ref(), |command| Path::new(command));
    let name = first.file_name().unwrap_or(first.as_os_str()).to_string_lossy();
    let visible: String = name.chars().filter(|c| !c.is_control()).take(64).collect();
    if visible.is_empty() { "leasehold".to_owned() } else { visible }
}
