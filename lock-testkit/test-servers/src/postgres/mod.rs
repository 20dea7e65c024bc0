//! A temporary PostgreSQL server, and a PgBouncer in front of it.

mod pooler;
mod programs;

use std::{
    fs, io,
    path::PathBuf,
    process::{Child, Command, Output},
    sync::LazyLock,
};

pub use pooler::Pooler;
pub use programs::{BINARY, POOLER};
use programs::{output, program};

use crate::{folder::Folder, free_port, until};

/// Settings for a small server. Durability keeps its defaults, so commits are flushed.
const SETTINGS: [&str; 5] = [
    "listen_addresses=127.0.0.1",
    "shared_buffers=32MB",
    "max_connections=200",
    // Keeps shared memory in the data directory, so that a killed server leaks none of it.
    "dynamic_shared_memory_type=mmap",
    "lc_messages=C",
];

/// A PostgreSQL server with its own loopback port and temporary directory.
///
/// The superuser and the default database are both named `postgres`, and no user needs a password.
/// The server is stopped and its directory is removed when this value is dropped, or when the test
/// process ends. All methods block the calling thread.
#[derive(Debug)]
pub struct PostgresServer {
    folder: Folder,
    port: u16,
    settings: Vec<String>,
    child: Child,
}

impl PostgresServer {
    /// Starts an empty server, and waits until it accepts connections.
    ///
    /// # Panics
    ///
    /// Panics if PostgreSQL is [not found](BINARY) or `initdb` fails. Also panics, with the
    /// server's log, if it exits or is not ready within 20 s.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with additional settings, such as `["fsync=off"]`.
    ///
    /// # Panics
    ///
    /// Panics if the server fails to [`start`](Self::start), for example due to an invalid setting.
    pub fn start_with(settings: &[&str]) -> Self {
        // Copying a data directory is ten times faster than running `initdb` again.
        static TEMPLATE: LazyLock<Folder> = LazyLock::new(|| {
            let folder = Folder::for_postgres();
            let mut initdb = folder.command(program("initdb"));
            initdb.args(["--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C"]);
            output(initdb.args(["--no-sync", "--wal-segsize=1", "data"])).unwrap();
            folder
        });

        let folder = Folder::for_postgres();
        output(folder.command("cp").arg("-Rp").arg(TEMPLATE.join("data")).arg("data")).unwrap();
        Self::start_in(folder, settings)
    }

    /// Returns a server that all tests in this process share. Don't stop or reconfigure it.
    ///
    /// # Panics
    ///
    /// Panics if the server fails to [`start`](Self::start).
    pub fn shared() -> &'static Self {
        static SHARED: LazyLock<PostgresServer> = LazyLock::new(PostgresServer::start);
        &SHARED
    }

    /// Starts a standby of `primary` with asynchronous streaming replication.
    ///
    /// # Panics
    ///
    /// Panics if `pg_basebackup` fails, or if the standby fails to [`start`](Self::start).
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

    /// Returns the URL for the superuser and the database `postgres`.
    pub fn url(&self) -> String {
        self.url_of("postgres", "postgres")
    }

    /// Returns the URL for a user and a database. `user` may have the form `name:password`.
    pub fn url_of(&self, user: &str, database: &str) -> String {
        format!("postgres://{user}@127.0.0.1:{}/{database}", self.port)
    }

    /// Returns the server's port on the loopback interface, which stays the same across restarts.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the path at which clients expect the Unix socket for `port` in this server's folder.
    pub(crate) fn socket(&self, port: usize) -> PathBuf {
        self.folder.join(&format!(".s.PGSQL.{port}"))
    }

    /// Runs SQL in `psql` as the superuser. Returns one line per row, with `|` between columns.
    ///
    /// # Panics
    ///
    /// Panics if the connection or a statement fails.
    pub fn sql(&self, sql: &str) -> String {
        self.try_sql(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Like [`sql`](Self::sql), but returns a failure as an error.
    ///
    /// # Errors
    ///
    /// Returns the error output of `psql` if the connection or a statement fails.
    ///
    /// # Panics
    ///
    /// Panics if `psql` can't be run.
    pub fn try_sql(&self, sql: &str) -> Result<String, String> {
        let mut psql = Command::new(program("psql"));
        output(psql.args(["-XAtq", "--dbname", &self.url(), "--command", sql]))
    }

    /// Runs a PostgreSQL program, such as `pg_dump`, in the server's directory.
    ///
    /// # Panics
    ///
    /// Panics if the program fails.
    #[doc(hidden)]
    pub fn run(&self, name: &str, arguments: &[&str]) {
        output(self.folder.command(program(name)).args(arguments)).unwrap();
    }

    /// Stops the server, and runs one statement per line in single-user mode, as the argument of
    /// `wrapper`. That measures the statements without any background process.
    ///
    /// # Errors
    ///
    /// Fails if the wrapper can't be run.
    #[doc(hidden)]
    pub fn run_single_user(mut self, wrapper: &Command, statements: &str) -> io::Result<Output> {
        self.stop();
        let input = fs::File::open(self.write("statements.sql", statements))?;

        let mut command = self.folder.command(wrapper.get_program());
        command.args(wrapper.get_args()).arg(program("postgres")).args(["--single", "-D", "data"]);
        command.args(self.settings.iter().flat_map(|setting| ["-c", setting]));
        command.arg("postgres").stdin(input).output()
    }

    /// Writes a file that only the server's user can read, and returns its path.
    ///
    /// `name` is relative to the server's directory, as in `data/pg_hba.conf`.
    ///
    /// # Panics
    ///
    /// Panics if the file can't be written.
    pub fn write(&self, name: &str, content: &str) -> PathBuf {
        self.folder.write(name, content)
    }

    /// Returns the server's whole log, including the output from before any restart.
    pub fn log(&self) -> String {
        self.folder.log()
    }

    /// Promotes a standby to a primary, and waits for the promotion to complete.
    ///
    /// # Panics
    ///
    /// Panics if the server is not a standby, or if the promotion times out.
    pub fn promote(&self) {
        assert_eq!(self.sql("SELECT pg_promote()"), "t");
    }

    /// Suspends all server processes with SIGSTOP. Connections stay open, and the clock keeps
    /// running.
    ///
    /// # Panics
    ///
    /// Panics if the processes don't stop within 20 s.
    pub fn pause(&self) {
        // Stop the postmaster first, so that it forks no more children.
        signal("-STOP", &[self.child.id().to_string()]);
        signal("-STOP", &self.processes());

        until("the server is paused", || {
            states(&self.processes()).iter().all(|state| "TZ".contains(*state))
        });
    }

    /// Resumes a [paused](Self::pause) server with SIGCONT.
    pub fn resume(&self) {
        signal("-CONT", &self.processes());
    }

    /// Simulates a crash: kills all server processes with SIGKILL, and waits for them to exit.
    ///
    /// # Panics
    ///
    /// Panics if the processes don't exit within 20 s.
    pub fn kill(&mut self) {
        self.pause();
        let processes = self.processes();
        signal("-KILL", &processes);
        self.folder.unregister();
        self.child.wait().unwrap();

        until("the server has exited", || states(&processes).iter().all(|state| *state == 'Z'));
    }

    /// Shuts the server down cleanly, as `pg_ctl stop` does, and waits for it to exit.
    ///
    /// # Panics
    ///
    /// Panics if the shutdown fails.
    pub fn stop(&mut self) {
        signal("-INT", &[self.child.id().to_string()]);
        self.folder.unregister();
        assert!(self.child.wait().unwrap().success(), "{}", self.log());
    }

    /// Makes a stopped standby start as a primary, without a promotion or a new timeline.
    ///
    /// # Panics
    ///
    /// Panics if the server is not a standby.
    pub fn remove_standby_signal(&self) {
        fs::remove_file(self.folder.join("data/standby.signal")).unwrap();
    }

    /// Starts the server after a [`kill`](Self::kill) or a [`stop`](Self::stop), and waits for any
    /// crash recovery.
    ///
    /// # Panics
    ///
    /// Panics if the server fails to [`start`](Self::start).
    pub fn start_again(&mut self) {
        self.child = spawn(&self.folder, self.port, &self.settings);
    }

    /// Calls [`kill`](Self::kill) and then [`start_again`](Self::start_again), which keeps the
    /// data.
    ///
    /// # Panics
    ///
    /// Panics if either step fails.
    pub fn restart(&mut self) {
        self.kill();
        self.start_again();
    }

    /// Returns the PIDs of the postmaster and its children, which don't share a process group.
    fn processes(&self) -> Vec<String> {
        let postmaster = self.child.id().to_string();
        let listing = output(Command::new("ps").args(["-A", "-o", "pid=", "-o", "ppid="])).unwrap();

        let pairs = listing.lines().filter_map(|line| line.trim().split_once(' '));
        let members =
            pairs.filter(|(pid, parent)| *pid == postmaster || parent.trim() == postmaster);
        members.map(|(pid, _)| pid.to_owned()).collect()
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // SIGQUIT requests an immediate shutdown, which also frees the shared memory.
            signal("-QUIT", &[self.child.id().to_string()]);
            self.resume();
            let _status = self.child.wait();
        }
        self.folder.unregister();
    }
}

fn spawn(folder: &Folder, port: u16, settings: &[String]) -> Child {
    let mut postgres = folder.command(program("postgres"));
    postgres.args(["-D", "data", "-p", &port.to_string(), "-k"]).arg(folder.join(""));
    postgres.args(settings.iter().flat_map(|setting| ["-c", setting]));
    // On macOS, PostgreSQL refuses to start if the environment names no valid locale.
    postgres.env("LC_ALL", "C");
    let mut child = folder.spawn(&mut postgres);

    let pid = child.id().to_string();
    folder.wait_until_ready("postgres", &mut child, || {
        // Like `pg_ctl`, read the PID from the first line and the status from the eighth.
        let file = fs::read_to_string(folder.join("data/postmaster.pid")).unwrap_or_default();
        let lines: Vec<_> = file.lines().map(str::trim).collect();
        lines.first() == Some(&&*pid) && lines.get(7) == Some(&"ready")
    });
    child
}

/// Signals each process, and ignores those that have already exited.
fn signal(signal: &str, processes: &[String]) {
    let _may_have_exited = output(Command::new("kill").arg(signal).args(processes));
}

/// Returns the `ps` state of each process that still exists: `T` if stopped, `Z` if a zombie.
fn states(processes: &[String]) -> Vec<char> {
    let listing = output(Command::new("ps").args(["-o", "stat=", "-p", &processes.join(",")]));
    let listing = listing.unwrap_or_default();
    listing.lines().filter_map(|state| state.trim().chars().next()).collect()
}
