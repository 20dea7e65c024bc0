//! A real `redis-server` (or `valkey-server`) of a test's own: started on a socket of its own,
//! ended with the value, or with the process.

use std::{
    env,
    ffi::OsString,
    fs,
    net::TcpListener,
    path::PathBuf,
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use leasehold::{Clock as _, runtime::SystemClock};

use crate::{
    folder::Folder,
    process::{RedisProcess, SOCKET},
    resp::{Client, Reply},
};

/// Which binary to start; its name on the path if it is not given.
pub const BINARY: &str = "LEASEHOLD_REDIS_SERVER";

/// A running server.
#[derive(Debug)]
pub struct RedisServer {
    process: RedisProcess,
    options: Vec<String>,
    variables: Vec<(OsString, OsString)>,
}

impl RedisServer {
    /// Starts a server without persistence on a unix socket.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with more options, such as `["--maxmemory", "10mb"]`.
    pub fn start_with(options: &[&str]) -> Self {
        Self::start_with_env(options, Vec::new())
    }

    /// Starts a server with more options, and with more variables in its environment.
    pub fn start_with_env(options: &[&str], variables: Vec<(OsString, OsString)>) -> Self {
        let folder = Folder::for_redis();
        let options: Vec<_> = options.iter().map(|&option| option.to_owned()).collect();
        let command = server_command(&folder, &options, &variables);
        Self { process: RedisProcess::start(folder, command), options, variables }
    }

    /// Starts a server that replicates `primary`, and waits until it has caught up.
    pub fn replica_of(primary: &Self) -> Self {
        let (port, own) = (primary.listen(), free_port());
        primary.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
        let [port, own] = [port, own].map(|port| port.to_string());
        let replica = Self::start_with(&["--port", &own, "--replicaof", "127.0.0.1", &port]);
        until("the replica has caught up", || {
            replica.info("replication", "master_link_status").is_some_and(|status| status == "up")
        });
        replica
    }

    /// The url of the socket.
    pub fn url(&self) -> String {
        format!("redis+unix://{}", self.socket().display())
    }

    /// The url of the socket, for this user and password.
    pub fn url_as(&self, user: &str, password: &str) -> String {
        format!("{}?user={user}&pass={password}", self.url())
    }

    /// Opens a TCP port on the loopback interface, and returns it.
    ///
    /// A restart closes the port. So does the next call of this method, of
    /// [`tcp_url`](Self::tcp_url), or of [`replica_of`](Self::replica_of) with this primary.
    /// [`url`](Self::url) always stays valid.
    pub fn listen(&self) -> u16 {
        let port = free_port();
        self.command(&["CONFIG", "SET", "protected-mode", "no"]);
        self.command(&["CONFIG", "SET", "port", &port.to_string()]);
        port
    }

    /// Opens a TCP port with [`listen`](Self::listen), and returns its URL.
    ///
    /// The URL stops working after a restart, a second call or [`replica_of`](Self::replica_of).
    pub fn tcp_url(&self) -> String {
        format!("redis://127.0.0.1:{}/", self.listen())
    }

    /// The number of the process.
    pub fn pid(&self) -> String {
        self.process.pid()
    }

    /// One command, over a connection of its own; an error is a panic.
    pub fn command(&self, words: &[&str]) -> Reply {
        match self.try_command(words) {
            Reply::Error(error) => panic!("{words:?}: {error}"),
            reply => reply,
        }
    }

    /// One command, over a connection of its own.
    pub fn try_command(&self, words: &[&str]) -> Reply {
        self.client().call(words).unwrap()
    }

    /// A connection to say more over.
    pub fn client(&self) -> Client {
        Client::connect(&self.socket()).unwrap()
    }

    /// One field of a section of `INFO`.
    pub fn info(&self, section: &str, field: &str) -> Option<String> {
        let info = self.command(&["INFO", section]).text();
        let mut values =
            info.lines().filter_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        values.next().map(|value| value.trim().to_owned())
    }

    /// How often a command was called by clients and scripts together.
    pub fn calls(&self, command: &str) -> u64 {
        let stats = self.info("commandstats", &format!("cmdstat_{command}"));
        let calls = stats.and_then(|stats| {
            let first = stats.split(',').next()?.strip_prefix("calls=")?.to_owned();
            first.parse().ok()
        });
        calls.unwrap_or(0)
    }

    /// How often a command was refused with this code.
    pub fn refusals(&self, code: &str) -> u64 {
        let stats = self.info("errorstats", &format!("errorstat_{code}"));
        stats.and_then(|stats| stats.strip_prefix("count=")?.parse().ok()).unwrap_or(0)
    }

    /// Every name in the database.
    pub fn names(&self) -> Vec<String> {
        let names = self.command(&["KEYS", "*"]).list();
        let mut names: Vec<_> = names.into_iter().map(Reply::text).collect();
        names.sort();
        names
    }

    /// Stops the process (SIGSTOP); time goes on without it.
    pub fn pause(&self) {
        pause(&self.pid());
    }

    /// Lets the process go on (SIGCONT).
    pub fn resume(&self) {
        resume(&self.pid());
    }

    /// Ends the process without a word (SIGKILL).
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts it again after [`kill`](Self::kill), with what was last saved.
    pub fn start_again(&mut self) {
        self.process.restart(server_command(&self.process.folder, &self.options, &self.variables));
    }

    /// As [`start_again`](Self::start_again), with more options from now on.
    pub fn start_again_with(&mut self, options: &[&str]) {
        self.options.extend(options.iter().map(|&option| option.to_owned()));
        self.start_again();
    }

    /// Kills and restarts the server; all data is lost.
    pub fn restart_empty(&mut self) {
        self.kill();
        self.remove_data();
        self.start_again();
    }

    /// Kills and restarts the server; its data stays.
    pub fn restart_with_data(&mut self) {
        self.command(&["SAVE"]);
        self.kill();
        self.start_again();
    }

    /// The path of its unix socket.
    pub fn socket(&self) -> PathBuf {
        self.process.folder.join(SOCKET)
    }

    /// Removes the snapshot and the append-only files that the next start would load.
    fn remove_data(&self) {
        let dir = self.option("--dir").map_or_else(|| self.process.folder.join(""), PathBuf::from);
        let snapshot = self.option("--dbfilename").unwrap_or("dump.rdb");
        let aof = self.option("--appendfilename").unwrap_or("appendonly.aof");

        // Since Redis 7, the AOF consists of several files in a subdirectory.
        let aof_dir = dir.join(self.option("--appenddirname").unwrap_or("appendonlydir"));
        let aof_parts = fs::read_dir(aof_dir)
            .into_iter()
            .flatten()
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with(&format!("{aof}.")))
            .map(|entry| entry.path());

        for file in aof_parts.chain([dir.join(snapshot), dir.join(aof)]) {
            if file.is_file() {
                fs::remove_file(file).unwrap();
            }
        }
    }

    /// Returns the value of a command-line option. As in Redis, the last occurrence wins.
    fn option(&self, name: &str) -> Option<&str> {
        let pair = self.options.windows(2).rfind(|pair| pair[0].eq_ignore_ascii_case(name))?;
        Some(&pair[1])
    }
}

/// Stops a process (SIGSTOP), and waits until it stands still.
pub fn pause(pid: &str) {
    signal("-STOP", pid);
    // It may go on for a moment on another processor.
    until("the process stands still", || {
        let state = Command::new("ps").args(["-o", "stat=", "-p", pid]).output().unwrap();
        state.stdout.starts_with(b"T")
    });
}

/// Lets a process go on (SIGCONT).
pub fn resume(pid: &str) {
    signal("-CONT", pid);
}

pub(crate) fn signal(signal: &str, pid: &str) {
    let status = Command::new("kill").args([signal, pid]).status().unwrap();
    assert!(status.success(), "kill {signal} {pid}");
}

/// A port that nobody uses, below those that systems give to outgoing connections: one of these
/// could take it before its server does.
pub fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 22_000;
    // Processes that run side by side begin far from each other.
    let first = std::process::id().wrapping_mul(397);
    let mut ports = (0..COUNT).map(|_| {
        let next = first.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        u16::try_from(FIRST + next % COUNT).unwrap()
    });
    ports.find(|&port| TcpListener::bind(("127.0.0.1", port)).is_ok()).unwrap()
}

fn server_command(
    folder: &Folder,
    options: &[String],
    variables: &[(OsString, OsString)],
) -> Command {
    let mut command = Command::new(binary());
    command.args(["--port", "0", "--bind", "127.0.0.1", "--save", "", "--daemonize", "no"]);
    command.arg("--unixsocket").arg(folder.join(SOCKET));
    command.arg("--dir").arg(folder.join(""));
    command.args(options).envs(variables.iter().cloned());
    command
}

/// What is started: [`BINARY`], or the first server on the path.
pub fn binary() -> PathBuf {
    if let Some(given) = env::var_os(BINARY) {
        return given.into();
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let found = ["redis-server", "valkey-server"]
        .iter()
        .flat_map(|name| env::split_paths(&path).map(move |dir| dir.join(name)))
        .find(|file| file.is_file());
    found.unwrap_or_else(|| "redis-server".into())
}

/// Waits until something is true of another process, which tells nobody when it becomes so.
pub fn until(what: &str, condition: impl FnMut() -> bool) {
    assert!(poll_until(condition), "{what}: not within 20 s");
}

/// Polls `condition` for up to 20 s, and returns whether it became true.
pub(crate) fn poll_until(mut condition: impl FnMut() -> bool) -> bool {
    let clock = SystemClock::new();
    let limit = clock.now() + Duration::from_secs(20);
    while !condition() {
        if clock.now() >= limit {
            return false;
        }
        #[allow(
            clippy::disallowed_methods,
            reason = "nothing but real time passes while another process starts"
        )]
        std::thread::sleep(Duration::from_millis(5));
    }
    true
}
