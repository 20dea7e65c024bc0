//! A temporary Redis or Valkey server, and helpers for processes and ports.

use std::{
    env,
    ffi::OsString,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use leasehold::{Clock as _, runtime::SystemClock};
use redis::io::tcp::socket2::{Domain, Socket, Type};

use crate::{
    folder::Folder,
    process::{RedisProcess, SOCKET},
    resp::{Client, Reply},
};

/// The environment variable that overrides the path of the Redis or Valkey [`binary`].
pub const BINARY: &str = "LEASEHOLD_REDIS_SERVER";

/// A Redis or Valkey server with its own Unix socket and temporary directory.
///
/// The server is killed and its directory is removed when this value is dropped, or when the test
/// process ends. All methods block the calling thread.
///
/// # Panics
///
/// Methods that send a command panic if the server is down, or does not respond within 20 s. They
/// connect as the default user without a password, so that user must be allowed to run the command.
#[derive(Debug)]
pub struct RedisServer {
    process: RedisProcess,
    options: Vec<String>,
    variables: Vec<(OsString, OsString)>,
}

impl RedisServer {
    /// Starts a server without persistence, and waits until it responds.
    ///
    /// # Panics
    ///
    /// Panics if no server [`binary`] is found. Also panics, with the server's log, if it exits or
    /// does not respond within 20 s.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with additional command-line options, such as `["--maxmemory", "10mb"]`.
    ///
    /// # Panics
    ///
    /// Panics if the server fails to [`start`](Self::start), for example due to an invalid option.
    pub fn start_with(options: &[&str]) -> Self {
        Self::start_with_env(options, Vec::new())
    }

    /// Starts a server with additional command-line options and environment variables.
    ///
    /// # Panics
    ///
    /// Panics if the server fails to [`start`](Self::start).
    pub fn start_with_env(options: &[&str], variables: Vec<(OsString, OsString)>) -> Self {
        let folder = Folder::for_redis();
        let options: Vec<_> = options.iter().map(|&option| option.to_owned()).collect();
        let command = server_command(&folder, &options, &variables);
        Self { process: RedisProcess::start(folder, command), options, variables }
    }

    /// Starts a replica of `primary`, and waits for its initial synchronization.
    ///
    /// This calls [`listen`](Self::listen) on the primary, which closes its previous TCP port.
    ///
    /// # Panics
    ///
    /// Panics if the replica fails to start, or does not synchronize within 20 s.
    pub fn replica_of(primary: &Self) -> Self {
        let primary_port = primary.listen();
        let replica_port = free_port();
        primary.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);

        let [primary_port, replica_port] =
            [primary_port, replica_port].map(|port| port.to_string());
        let replica =
            Self::start_with(&["--port", &replica_port, "--replicaof", "127.0.0.1", &primary_port]);
        until("the replica has caught up", || {
            replica.info("replication", "master_link_status").is_some_and(|status| status == "up")
        });
        replica
    }

    /// Returns the URL of the server's Unix socket, which stays valid across restarts.
    pub fn url(&self) -> String {
        format!("redis+unix://{}", self.socket().display())
    }

    /// Returns the [`url`](Self::url) with credentials. They are not percent-encoded.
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

    /// Returns the server's process ID, which changes with each restart.
    pub fn pid(&self) -> String {
        self.process.pid()
    }

    /// Runs a command, such as `["GET", "key"]`, on a new connection and returns its response.
    ///
    /// # Panics
    ///
    /// Panics if the server responds with an error, or does not respond.
    pub fn command(&self, args: &[&str]) -> Reply {
        match self.try_command(args) {
            Reply::Error(error) => panic!("{args:?}: {error}"),
            reply => reply,
        }
    }

    /// Like [`command`](Self::command), but returns an error response as [`Reply::Error`].
    ///
    /// # Panics
    ///
    /// Panics if the server does not respond.
    pub fn try_command(&self, args: &[&str]) -> Reply {
        self.client().call(args).unwrap()
    }

    /// Opens a new connection to the server, for example for a transaction or a subscription.
    ///
    /// # Panics
    ///
    /// Panics if the server is down.
    pub fn client(&self) -> Client {
        Client::connect(&self.socket()).unwrap()
    }

    /// Returns the value of a field in a section of `INFO`, or `None` if there is no such field.
    pub fn info(&self, section: &str, field: &str) -> Option<String> {
        let info = self.command(&["INFO", section]).text();
        let mut values =
            info.lines().filter_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        values.next().map(|value| value.trim().to_owned())
    }

    /// Returns how often clients and scripts have called `command`, which must be in lower case.
    pub fn calls(&self, command: &str) -> u64 {
        let stats = self.info("commandstats", &format!("cmdstat_{command}"));
        let calls = stats.and_then(|stats| {
            let first = stats.split(',').next()?.strip_prefix("calls=")?.to_owned();
            first.parse().ok()
        });
        calls.unwrap_or(0)
    }

    /// Returns how many clients have subscribed to this channel.
    pub fn subscribers(&self, channel: &str) -> i64 {
        self.command(&["PUBSUB", "NUMSUB", channel]).list().remove(1).int()
    }

    /// Returns how many errors with this code, such as `NOSCRIPT`, the server has sent.
    pub fn refusals(&self, code: &str) -> u64 {
        let stats = self.info("errorstats", &format!("errorstat_{code}"));
        stats.and_then(|stats| stats.strip_prefix("count=")?.parse().ok()).unwrap_or(0)
    }

    /// Returns all Redis keys in database 0, sorted.
    pub fn names(&self) -> Vec<String> {
        let names = self.command(&["KEYS", "*"]).list();
        let mut names: Vec<_> = names.into_iter().map(Reply::text).collect();
        names.sort();
        names
    }

    /// Suspends the server with SIGSTOP. Its connections stay open, and its clock keeps running.
    ///
    /// # Panics
    ///
    /// Panics if the server has been killed.
    pub fn pause(&self) {
        pause(&self.pid());
    }

    /// Resumes a [paused](Self::pause) server with SIGCONT.
    ///
    /// # Panics
    ///
    /// Panics if the server has been killed.
    pub fn resume(&self) {
        resume(&self.pid());
    }

    /// Simulates a crash: kills the server with SIGKILL, and waits for it to exit.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts the server after a [`kill`](Self::kill), with the data that it had persisted.
    ///
    /// A server that is still running is killed first. Changes made with `CONFIG SET` are lost.
    ///
    /// # Panics
    ///
    /// Panics if the server fails to [`start`](Self::start).
    pub fn start_again(&mut self) {
        self.process.restart(server_command(&self.process.folder, &self.options, &self.variables));
    }

    /// Like [`start_again`](Self::start_again), but adds options for this and all later starts.
    ///
    /// # Panics
    ///
    /// Panics if the server fails to [`start`](Self::start).
    pub fn start_again_with(&mut self, options: &[&str]) {
        self.options.extend(options.iter().map(|&option| option.to_owned()));
        self.start_again();
    }

    /// Kills the server, deletes its snapshot and append-only files, and starts it again.
    ///
    /// A Cluster node keeps its ID and slots, and a replica synchronizes with its primary again.
    ///
    /// # Panics
    ///
    /// Panics if a file can't be deleted, or if the server fails to [`start`](Self::start).
    pub fn restart_empty(&mut self) {
        self.kill();
        self.remove_data();
        self.start_again();
    }

    /// Saves a snapshot, kills the server, and starts it again with its data.
    ///
    /// # Panics
    ///
    /// Panics if `SAVE` fails, or if the server fails to [`start`](Self::start).
    pub fn restart_with_data(&mut self) {
        self.command(&["SAVE"]);
        self.kill();
        self.start_again();
    }

    /// Returns the path of the server's Unix socket.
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

/// Suspends a process with SIGSTOP, and waits until it has stopped.
///
/// # Panics
///
/// Panics if the process can't be signalled, or does not stop within 20 s.
pub fn pause(pid: &str) {
    signal("-STOP", pid);

    // The process may keep running briefly on another core.
    until("the process is stopped", || {
        let state = Command::new("ps").args(["-o", "stat=", "-p", pid]).output().unwrap();
        state.stdout.starts_with(b"T")
    });
}

/// Resumes a suspended process with SIGCONT.
///
/// # Panics
///
/// Panics if the process can't be signalled.
pub fn resume(pid: &str) {
    signal("-CONT", pid);
}

pub(crate) fn signal(signal: &str, pid: &str) {
    let status = Command::new("kill").args([signal, pid]).status().unwrap();
    assert!(status.success(), "kill {signal} {pid}");
}

/// Returns a TCP port that is currently free on the loopback interface.
///
/// The port is not reserved. It is below the ephemeral range, so that no outgoing connection takes
/// it before your server binds it.
///
/// # Panics
///
/// Panics if all ports from 10,000 to 31,999 are in use.
pub fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 22_000;

    // Parallel test processes have similar PIDs, so spread their starting points.
    let offset = std::process::id().wrapping_mul(397);
    let mut ports = (0..COUNT).map(|_| {
        let next = offset.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        u16::try_from(FIRST + next % COUNT).unwrap()
    });
    ports.find(|&port| can_bind(port)).unwrap()
}

fn can_bind(port: u16) -> bool {
    // Don't listen, or a child that another thread is spawning would hold the port until `exec`.
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).is_ok()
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
    if options.iter().any(|option| option == "--cluster-enabled") && protects_cluster_bus() {
        command.args(["--cluster-bus-port-protected-mode", "no"]);
    }
    command.args(options).envs(variables.iter().cloned());
    command
}

/// Whether the server rejects a Cluster bus without TLS by default, as Redis does from 8.12 on.
/// Older servers abort on the option that allows one.
fn protects_cluster_bus() -> bool {
    let Ok(output) = Command::new(binary()).arg("--version").output() else { return false };
    let banner = String::from_utf8_lossy(&output.stdout);
    let Some(version) = banner.strip_prefix("Redis server v=") else { return false };

    let major_and_minor = version.split('.').take(2).map_while(|part| part.parse::<u32>().ok());
    major_and_minor.ge([8, 12])
}

/// Returns the path of the server binary.
///
/// This is the value of the [`BINARY`] variable if that is set. Otherwise it is `redis-server` or,
/// failing that, `valkey-server` on the `PATH`.
pub fn binary() -> PathBuf {
    if let Some(configured) = env::var_os(BINARY) {
        return configured.into();
    }

    let path = env::var_os("PATH").unwrap_or_default();
    let found = ["redis-server", "valkey-server"]
        .iter()
        .flat_map(|name| env::split_paths(&path).map(move |dir| dir.join(name)))
        .find(|file| file.is_file());
    found.unwrap_or_else(|| "redis-server".into())
}

/// Blocks the thread until `condition` returns `true`, polling it every 5 ms.
///
/// # Panics
///
/// Panics after 20 s. The message starts with `what`, which should describe the condition.
pub fn until(what: &str, condition: impl FnMut() -> bool) {
    assert!(poll_until(condition), "{what}: not within 20 s");
}

/// Polls `condition` for up to 20 s, and returns whether it became true.
pub(crate) fn poll_until(mut condition: impl FnMut() -> bool) -> bool {
    let clock = SystemClock::new();
    let deadline = clock.now() + Duration::from_secs(20);

    while !condition() {
        if clock.now() >= deadline {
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
