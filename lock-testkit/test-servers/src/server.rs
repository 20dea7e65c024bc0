//! A real `redis-server` (or `valkey-server`) of a test's own: started on a socket of its own,
//! ended with the value, also by a panic.

use std::{
    env,
    ffi::OsString,
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use leasehold::{Clock as _, runtime::SystemClock};

use crate::resp::{Client, Reply};

/// Which binary to start; its name on the path if it is not given.
pub const BINARY: &str = "LEASEHOLD_REDIS_SERVER";

/// A running server.
#[derive(Debug)]
pub struct RedisServer {
    dir: PathBuf,
    options: Vec<String>,
    variables: Vec<(OsString, OsString)>,
    child: Child,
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
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        // Short: a socket's path holds some hundred bytes at most.
        let dir = env::temp_dir().join(format!("lh-{}-{number}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let options: Vec<_> = options.iter().map(|&option| option.to_owned()).collect();
        let child = spawn(&dir, &options, &variables);
        Self { dir, options, variables, child }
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

    /// Opens a TCP port on the loopback, and says which.
    pub fn listen(&self) -> u16 {
        let port = free_port();
        self.command(&["CONFIG", "SET", "protected-mode", "no"]);
        self.command(&["CONFIG", "SET", "port", &port.to_string()]);
        port
    }

    /// The url of a TCP port on the loopback, which it opens.
    pub fn tcp_url(&self) -> String {
        format!("redis://127.0.0.1:{}/", self.listen())
    }

    /// The number of the process.
    pub fn pid(&self) -> String {
        self.child.id().to_string()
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
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Starts it again after [`kill`](Self::kill), with what was last saved.
    pub fn start_again(&mut self) {
        self.child = spawn(&self.dir, &self.options, &self.variables);
    }

    /// As [`start_again`](Self::start_again), with more options from now on.
    pub fn start_again_with(&mut self, options: &[&str]) {
        self.options.extend(options.iter().map(|&option| option.to_owned()));
        self.start_again();
    }

    /// Kills and restarts the server; all data is lost.
    pub fn restart_empty(&mut self) {
        self.kill();
        let _none = fs::remove_file(self.dir.join("dump.rdb"));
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
        self.dir.join("s")
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        // SIGKILL ends a stopped process too.
        let _gone = self.child.kill();
        let _gone = self.child.wait();
        let _gone = fs::remove_dir_all(&self.dir);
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

fn spawn(dir: &Path, options: &[String], variables: &[(OsString, OsString)]) -> Child {
    let socket = dir.join("s");
    let _none = fs::remove_file(&socket);
    let log = fs::File::create(dir.join("log")).unwrap();
    let child = Command::new(binary())
        .args(["--port", "0", "--bind", "127.0.0.1", "--save", "", "--daemonize", "no"])
        .args(["--unixsocket".as_ref(), socket.as_os_str()])
        .args(["--dir".as_ref(), dir.as_os_str()])
        .args(options)
        .envs(variables.iter().cloned())
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn()
        .unwrap_or_else(|error| {
            panic!(
                "can't start {}: {error}. Install redis-server (Debian: `apt-get install redis-server`) \
                 or valkey-server, or name one in {BINARY}",
                binary().display()
            )
        });
    until("the server answers", || {
        Client::connect(&socket)
            .and_then(|mut client| client.call(&["PING"]))
            .is_ok_and(|reply| reply != Reply::Nil)
    });
    child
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
pub fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let clock = SystemClock::new();
    let limit = clock.now() + Duration::from_secs(20);
    while !is_so() {
        assert!(clock.now() < limit, "{what}: not within 20 s");
        #[allow(
            clippy::disallowed_methods,
            reason = "nothing but real time passes while another process starts"
        )]
        std::thread::sleep(Duration::from_millis(5));
    }
}
