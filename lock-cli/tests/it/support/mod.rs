//! Helpers that spawn `leasehold` and observe its processes.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::{
    env,
    fs::{self, File},
    io::Write as _,
    os::unix::process::ExitStatusExt as _,
    path::PathBuf,
    process::{Command, ExitStatus, Stdio},
    sync::{Arc, Once},
    thread,
    time::Duration,
};

use leasehold::{Clock as _, Timestamp, runtime::SystemClock};
use process_wrap::std::{ChildWrapper, CommandWrap, ProcessSession};
use rustix::process::{Pid, Signal, kill_process_group};
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGQUIT},
    flag::register_conditional_default,
};
use tempfile::TempDir;

pub(crate) use leasehold_test_servers::{RedisServer, free_port, until};

/// A Redis server, a working directory for commands, and a clock.
pub(crate) struct TestEnv {
    pub(crate) server: RedisServer,
    dir: TempDir,
    clock: SystemClock,
}

impl TestEnv {
    pub(crate) fn new() -> Self {
        Self::with_server(RedisServer::start())
    }

    pub(crate) fn with_server(server: RedisServer) -> Self {
        Self { server, dir: tempfile::tempdir().unwrap(), clock: SystemClock::new() }
    }

    /// Spawns `leasehold` in its own session, so that it has no terminal, as under cron.
    pub(crate) fn spawn(&self, args: &[&str]) -> CliProcess {
        self.spawn_with(args, |_| {})
    }

    /// Like [`Self::spawn`], but lets `configure` change the command first.
    pub(crate) fn spawn_with(
        &self,
        args: &[&str],
        configure: impl FnOnce(&mut Command),
    ) -> CliProcess {
        self.spawn_program(env!("CARGO_BIN_EXE_leasehold"), args, configure)
    }

    /// Spawns bash with `script`, optionally on its own terminal. `$L` is the path of `leasehold`.
    pub(crate) fn spawn_script(&self, terminal: bool, script: &str) -> CliProcess {
        let configure = |command: &mut Command| {
            command.env("L", env!("CARGO_BIN_EXE_leasehold")).env("SCRIPT", script);
            command.stdin(Stdio::piped());
        };

        if terminal {
            self.spawn_program(
                "script",
                &["-qec", "exec bash -c \"$SCRIPT\"", "/dev/null"],
                configure,
            )
        } else {
            self.spawn_program("bash", &["-c", script], configure)
        }
    }

    /// Like [`Self::spawn_with`], for any program.
    pub(crate) fn spawn_program(
        &self,
        name: &str,
        args: &[&str],
        configure: impl FnOnce(&mut Command),
    ) -> CliProcess {
        let stdout = tempfile::tempfile().unwrap();
        let stderr = tempfile::tempfile().unwrap();
        inherit_no_ignored_signals();

        let mut command = Command::new(name);
        let inherited = env::vars_os().map(|(name, _)| name);
        for name in inherited.filter(|name| name.to_string_lossy().starts_with("LEASEHOLD_")) {
            command.env_remove(name);
        }

        command
            .args(args)
            .current_dir(self.dir.path())
            .env("LEASEHOLD_REDIS_URL", self.server.url())
            // A new server has lost no leases, so it needs no quarantine.
            .env("LEASEHOLD_REDIS_QUARANTINE", "false")
            .env("SHELL", "/bin/sh")
            .stdin(Stdio::null())
            .stdout(stdout.try_clone().unwrap())
            .stderr(stderr.try_clone().unwrap());
        configure(&mut command);

        let session = CommandWrap::from(command).wrap(ProcessSession).spawn().unwrap();
        // The session wrapper's `wait` would also wait for the command's background processes.
        CliProcess { process: session.into_inner(), stdout, stderr }
    }

    /// Runs `leasehold` to completion.
    pub(crate) fn run(&self, args: &[&str]) -> Output {
        self.spawn(args).wait()
    }

    /// The path of a file in the commands' working directory.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Reads a file in the working directory. A missing file reads as empty.
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    /// Waits until a command has written a whole line, and returns it.
    pub(crate) fn wait_for_line(&self, name: &str) -> String {
        until(&format!("a line in `{name}`"), || self.read(name).ends_with('\n'));
        self.read(name).trim_end().to_owned()
    }

    /// Counts the holders and the waiters of a key.
    pub(crate) fn holders_and_waiters(&self, key: &str) -> (usize, usize) {
        let state = self.run(&["inspect", "--json", key]);
        assert_eq!(state.status, 0, "{}", state.stderr);

        let state: serde_json::Value = serde_json::from_str(&state.stdout).unwrap();
        let count = |field: &str| state[field].as_array().unwrap().len();
        (count("leases"), count("waiters"))
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Sleeps in real time.
    pub(crate) fn sleep(&self, time: Duration) {
        let end = self.now() + time;
        until("time passes", || self.now() >= end);
    }
}

/// A running `leasehold` or script, which is killed on drop.
pub(crate) struct CliProcess {
    process: Box<dyn ChildWrapper>,
    stdout: File,
    stderr: File,
}

/// The status and output of a process that has exited.
#[derive(Debug)]
pub(crate) struct Output {
    /// The exit status as a shell reports it: 128 + N after signal N.
    pub(crate) status: i32,
    /// The signal that killed the process, if any.
    pub(crate) signal: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl CliProcess {
    /// Sends the named signal, such as `TERM`, to the process.
    pub(crate) fn signal(&self, name: &str) {
        signal(&self.process.id().to_string(), name);
    }

    /// Sends a signal to the process's group, which excludes the command and the watchdog.
    pub(crate) fn signal_group(&self, signal: Signal) {
        let group = Pid::from_raw(self.process.id().cast_signed()).unwrap();
        kill_process_group(group, signal).unwrap();
    }

    /// Types `keys` on the script's terminal.
    pub(crate) fn send_keys(&mut self, keys: &str) {
        self.process.stdin().as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    /// The standard output so far.
    pub(crate) fn stdout(&self) -> String {
        read_all(&self.stdout)
    }

    /// The standard error so far.
    pub(crate) fn stderr(&self) -> String {
        read_all(&self.stderr)
    }

    /// Waits for the process to exit.
    pub(crate) fn wait(mut self) -> Output {
        let mut status: Option<ExitStatus> = None;
        until("the process exits", || {
            status = self.process.try_wait().unwrap();
            status.is_some()
        });

        let code = status.unwrap().code();
        let signal = status.unwrap().signal();
        Output {
            status: code.unwrap_or_else(|| 128 + signal.unwrap()),
            signal,
            stdout: self.stdout(),
            stderr: self.stderr(),
        }
    }
}

impl Drop for CliProcess {
    fn drop(&mut self) {
        let _already_exited = self.process.start_kill();
        let _already_exited = self.process.wait();
    }
}

/// Sends the named signal to a PID.
pub(crate) fn signal(pid: &str, name: &str) {
    let sent = Command::new("kill").args([&format!("-{name}"), pid]).status().unwrap();
    assert!(sent.success(), "kill -{name} {pid}");
}

/// Whether a process exists and is not a zombie.
pub(crate) fn is_running(pid: &str) -> bool {
    let state = if cfg!(target_os = "linux") {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").map(|(_, state)| state.to_owned()).unwrap_or_default()
    } else {
        let state = Command::new("ps").args(["-o", "stat=", "-p", pid]).output().unwrap();
        String::from_utf8_lossy(&state.stdout).trim().to_owned()
    };
    !state.is_empty() && !state.starts_with('Z')
}

/// Reads the whole file without moving the offset, which the writing process shares.
fn read_all(file: &File) -> String {
    use std::os::unix::fs::FileExt as _;

    let mut text = vec![0; usize::try_from(file.metadata().unwrap().len()).unwrap()];
    file.read_exact_at(&mut text, 0).unwrap();
    String::from_utf8(text).unwrap()
}

/// A shell starts a background job with some signals ignored, and so does `nohup`. Children would
/// inherit that, but they don't inherit a handler.
fn inherit_no_ignored_signals() {
    static HANDLED: Once = Once::new();
    HANDLED.call_once(|| {
        for signal in [SIGHUP, SIGINT, SIGQUIT] {
            register_conditional_default(signal, Arc::new(true.into())).unwrap();
        }
    });
}

/// Reruns the calling test in its own process with these variables, and asserts that it passes.
pub(crate) fn assert_passes_in_subprocess(variables: &[(&str, &str)]) {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", thread::current().name().unwrap()]);
    let output = command.envs(variables.iter().copied()).output().unwrap();

    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert!(output.status.success() && printed.contains(" 1 passed"), "{variables:?}: {printed}");
}
