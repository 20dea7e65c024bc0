//! A real PostgreSQL of a test's own, on a port of the loopback. It is stopped and removed with the
//! value, or with the process.

mod pooler;
mod programs;

use std::{
    fs,
    path::PathBuf,
    process::{Child, Command},
    sync::LazyLock,
};

pub use pooler::Pooler;
pub use programs::{BINARY, POOLER};
use programs::{output, program};

use crate::{folder::Folder, free_port, until};

/// Small, and otherwise as it is installed: commits are flushed.
const SETTINGS: [&str; 5] = [
    "listen_addresses=127.0.0.1",
    "shared_buffers=32MB",
    "max_connections=200",
    // In the data directory, so that a killed server leaves nothing elsewhere.
    "dynamic_shared_memory_type=mmap",
    "lc_messages=C",
];

/// A running server. Its superuser and its database are `postgres`, and nobody needs a password.
#[derive(Debug)]
pub struct PostgresServer {
    folder: Folder,
    port: u16,
    settings: Vec<String>,
    child: Child,
}

impl PostgresServer {
    /// Starts a server.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with more settings, such as `["fsync=off"]`.
    pub fn start_with(settings: &[&str]) -> Self {
        // A copy takes a tenth of the time of `initdb`.
        static EMPTY: LazyLock<Folder> = LazyLock::new(|| {
            let folder = Folder::for_postgres();
            let mut initdb = folder.command(program("initdb"));
            initdb.args(["--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C"]);
            output(initdb.args(["--no-sync", "--wal-segsize=1", "data"])).unwrap();
            folder
        });
        let folder = Folder::for_postgres();
        output(folder.command("cp").arg("-Rp").arg(EMPTY.join("data")).arg("data")).unwrap();
        Self::start_in(folder, settings)
    }

    /// One server for all tests of this process that neither stop it nor change its settings.
    pub fn shared() -> &'static Self {
        static SHARED: LazyLock<PostgresServer> = LazyLock::new(PostgresServer::start);
        &SHARED
    }

    /// Starts a standby that streams from `primary`, asynchronously.
    pub fn standby_of(primary: &Self) -> Self {
        let folder = Folder::for_postgres();
        let mut backup = folder.command(program("pg_basebackup"));
        backup.args(["--pgdata=data", "--write-recovery-conf", "--checkpoint=fast", "--no-sync"]);
        output(backup.args(["--dbname", &primary.url()])).unwrap();
        Self::start_in(folder, &[])
    }

    fn start_in(folder: Folder, settings: &[&str]) -> Self {
        let port = free_port();
        let settings = SETTINGS.iter().chain(settings).map(|&setting| setting.to_owned());
        let settings: Vec<_> = settings.collect();
        let child = spawn(&folder, port, &settings);
        Self { folder, port, settings, child }
    }

    /// The url for the superuser.
    pub fn url(&self) -> String {
        self.url_of("postgres", "postgres")
    }

    /// The url for a user, or `user:password`, and a database.
    pub fn url_of(&self, user: &str, database: &str) -> String {
        format!("postgres://{user}@127.0.0.1:{}/{database}", self.port)
    }

    /// The port on the loopback.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// The Unix socket that a server in this folder has for a port.
    pub(crate) fn socket(&self, port: usize) -> PathBuf {
        self.folder.join(&format!(".s.PGSQL.{port}"))
    }

    /// Runs SQL in `psql`, and returns its rows with `|` between the columns; an error is a panic.
    pub fn sql(&self, sql: &str) -> String {
        self.try_sql(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// As [`sql`](Self::sql).
    ///
    /// # Errors
    /// What `psql` printed.
    pub fn try_sql(&self, sql: &str) -> Result<String, String> {
        let mut psql = Command::new(program("psql"));
        output(psql.args(["-XAtq", "--dbname", &self.url(), "--command", sql]))
    }

    /// Runs a program of PostgreSQL, such as `pg_dump`, in its folder; an error is a panic.
    #[doc(hidden)]
    pub fn run(&self, name: &str, arguments: &[&str]) {
        output(self.folder.command(program(name)).args(arguments)).unwrap();
    }

    /// Writes a file that only the server can read, such as `data/pg_hba.conf`.
    pub fn write(&self, name: &str, content: &str) -> PathBuf {
        self.folder.write(name, content)
    }

    /// All that the server has logged.
    pub fn log(&self) -> String {
        self.folder.log()
    }

    /// Makes a standby the primary.
    pub fn promote(&self) {
        assert_eq!(self.sql("SELECT pg_promote()"), "t");
    }

    /// Stops all its processes (SIGSTOP); time goes on without them.
    pub fn pause(&self) {
        // First the one that starts the others.
        signal("-STOP", &[self.child.id().to_string()]);
        signal("-STOP", &self.processes());
        until("the server stands still", || {
            states(&self.processes()).iter().all(|state| "TZ".contains(*state))
        });
    }

    /// Lets its processes go on (SIGCONT).
    pub fn resume(&self) {
        signal("-CONT", &self.processes());
    }

    /// Ends all its processes without a word (SIGKILL).
    pub fn kill(&mut self) {
        self.pause();
        let processes = self.processes();
        signal("-KILL", &processes);
        self.folder.unregister();
        self.child.wait().unwrap();
        until("the server has ended", || states(&processes).iter().all(|state| *state == 'Z'));
    }

    /// Starts it again after [`kill`](Self::kill), on the same port, with what it had flushed.
    pub fn start_again(&mut self) {
        self.child = spawn(&self.folder, self.port, &self.settings);
    }

    /// Kills and restarts the server.
    pub fn restart(&mut self) {
        self.kill();
        self.start_again();
    }

    /// The server's first process and its children, each of which has a process group of its own.
    fn processes(&self) -> Vec<String> {
        let first = self.child.id().to_string();
        let all = output(Command::new("ps").args(["-A", "-o", "pid=", "-o", "ppid="])).unwrap();
        let pairs = all.lines().filter_map(|line| line.trim().split_once(' '));
        let own = pairs.filter(|(pid, parent)| *pid == first || parent.trim() == first);
        own.map(|(pid, _)| pid.to_owned()).collect()
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // The immediate shutdown, which also frees the shared memory.
            signal("-QUIT", &[self.child.id().to_string()]);
            self.resume();
            let _gone = self.child.wait();
        }
        self.folder.unregister();
    }
}

fn spawn(folder: &Folder, port: u16, settings: &[String]) -> Child {
    let mut postgres = folder.command(program("postgres"));
    postgres.args(["-D", "data", "-p", &port.to_string(), "-k"]).arg(folder.join(""));
    postgres.args(settings.iter().flat_map(|setting| ["-c", setting]));
    let mut child = folder.spawn(&mut postgres);
    let pid = child.id().to_string();
    folder.wait_until_ready("postgres", &mut child, || {
        // What `pg_ctl` reads: the process is in the first line, its state in the eighth.
        let file = fs::read_to_string(folder.join("data/postmaster.pid")).unwrap_or_default();
        let lines: Vec<_> = file.lines().map(str::trim).collect();
        lines.first() == Some(&&*pid) && lines.get(7) == Some(&"ready")
    });
    child
}

/// A process that has ended meanwhile is no failure.
fn signal(signal: &str, processes: &[String]) {
    let _some_have_ended = output(Command::new("kill").arg(signal).args(processes));
}

/// The letter by which `ps` shows the state of each process that still exists.
fn states(processes: &[String]) -> Vec<char> {
    let shown = output(Command::new("ps").args(["-o", "stat=", "-p", &processes.join(",")]));
    let shown = shown.unwrap_or_default();
    shown.lines().filter_map(|state| state.trim().chars().next()).collect()
}
