//! Hosts that run `leasehold`.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::{
    fs::{self, File},
    io::Write as _,
    os::unix::process::ExitStatusExt as _,
    path::PathBuf,
    process::{Command, ExitStatus, Stdio},
    sync::{Arc, Once},
    time::Duration,
};

use leasehold::{Clock as _, Timestamp, runtime::SystemClock};
use process_wrap::std::{ChildWrapper, CommandWrap, ProcessSession};
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGQUIT},
    flag::register_conditional_default,
};
use tempfile::TempDir;

pub(crate) use leasehold_test_servers::{RedisServer, free_port, until};

/// A server, a folder for what commands write, and a clock.
pub(crate) struct Place {
    pub(crate) server: RedisServer,
    dir: TempDir,
    clock: SystemClock,
}

impl Place {
    pub(crate) fn new() -> Self {
        Self::on(RedisServer::start())
    }

    pub(crate) fn on(server: RedisServer) -> Self {
        Self { server, dir: tempfile::tempdir().unwrap(), clock: SystemClock::new() }
    }

    /// Starts `leasehold` with these arguments, in a session of its own: there is no terminal, as
    /// under cron.
    pub(crate) fn start(&self, args: &[&str]) -> Running {
        self.start_with(args, |_| {})
    }

    /// The same, with something else said about the process.
    pub(crate) fn start_with(&self, args: &[&str], more: impl FnOnce(&mut Command)) -> Running {
        self.start_program(env!("CARGO_BIN_EXE_leasehold"), args, more)
    }

    /// Runs `script` by bash, at a terminal of its own or without one. `$L` in it is `leasehold`.
    pub(crate) fn script(&self, terminal: bool, script: &str) -> Running {
        let more = |command: &mut Command| {
            command.env("L", env!("CARGO_BIN_EXE_leasehold")).env("SCRIPT", script);
            command.stdin(Stdio::piped());
        };
        if terminal {
            self.start_program("script", &["-qec", "exec bash -c \"$SCRIPT\"", "/dev/null"], more)
        } else {
            self.start_program("bash", &["-c", script], more)
        }
    }

    fn start_program(&self, name: &str, args: &[&str], more: impl FnOnce(&mut Command)) -> Running {
        let (out, err) = (tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
        inherit_no_ignored_signals();
        let mut command = Command::new(name);
        let inherited = std::env::vars_os().map(|(name, _)| name);
        for name in inherited.filter(|name| name.to_string_lossy().starts_with("LEASEHOLD_")) {
            command.env_remove(name);
        }
        command
            .args(args)
            .current_dir(self.dir.path())
            .env("LEASEHOLD_REDIS_URL", self.server.url())
            // The server has just started, and has nothing to forget.
            .env("LEASEHOLD_REDIS_QUARANTINE", "false")
            .env("SHELL", "/bin/sh")
            .stdin(Stdio::null())
            .stdout(out.try_clone().unwrap())
            .stderr(err.try_clone().unwrap());
        more(&mut command);
        let session = CommandWrap::from(command).wrap(ProcessSession).spawn().unwrap();
        // Its own way to wait would wait for what the command leaves behind, too.
        Running { process: session.into_inner(), out, err }
    }

    /// Runs it to its end.
    pub(crate) fn run(&self, args: &[&str]) -> Ended {
        self.start(args).ended()
    }

    /// A file that commands can write by this name.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// What a command wrote.
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    /// Waits until a command has written a whole line, and returns it.
    pub(crate) fn line(&self, name: &str) -> String {
        until(&format!("a line in `{name}`"), || self.read(name).ends_with('\n'));
        self.read(name).trim_end().to_owned()
    }

    /// How many commands hold or await a key: `(leases, waiters)`.
    pub(crate) fn in_use(&self, key: &str) -> (usize, usize) {
        let state = self.run(&["inspect", "--json", key]);
        assert_eq!(state.status, 0, "{}", state.err);
        let state: serde_json::Value = serde_json::from_str(&state.out).unwrap();
        let count = |field: &str| state[field].as_array().unwrap().len();
        (count("leases"), count("waiters"))
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Lets real time pass, which servers and processes live in.
    pub(crate) fn pass(&self, time: Duration) {
        let end = self.now() + time;
        until("time passes", || self.now() >= end);
    }
}

/// A running `leasehold`, killed with the value.
pub(crate) struct Running {
    process: Box<dyn ChildWrapper>,
    out: File,
    err: File,
}

/// What a run came to.
#[derive(Debug)]
pub(crate) struct Ended {
    /// As a shell says it.
    pub(crate) status: i32,
    /// The signal that ended the process itself, if one did.
    pub(crate) signal: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Running {
    /// Sends it a signal, by its name.
    pub(crate) fn signal(&self, name: &str) {
        signal(&self.process.id().to_string(), name);
    }

    /// Types at its terminal.
    pub(crate) fn types(&mut self, keys: &str) {
        self.process.stdin().as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    /// What was printed so far.
    pub(crate) fn out(&self) -> String {
        text(&self.out)
    }

    /// What was said on stderr so far.
    pub(crate) fn err(&self) -> String {
        text(&self.err)
    }

    /// Waits for its end.
    pub(crate) fn ended(mut self) -> Ended {
        let mut status: Option<ExitStatus> = None;
        until("leasehold ends", || {
            status = self.process.try_wait().unwrap();
            status.is_some()
        });
        let (code, signal) = (status.unwrap().code(), status.unwrap().signal());
        Ended {
            status: code.unwrap_or_else(|| 128 + signal.unwrap()),
            signal,
            out: self.out(),
            err: self.err(),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _over = self.process.start_kill();
        let _over = self.process.wait();
    }
}

/// Sends a signal to a process, by its number.
pub(crate) fn signal(pid: &str, name: &str) {
    let sent = Command::new("kill").args([&format!("-{name}"), pid]).status().unwrap();
    assert!(sent.success(), "kill -{name} {pid}");
}

/// Whether a process runs. A dead one that nobody has waited for does not.
pub(crate) fn runs(pid: &str) -> bool {
    let state = if cfg!(target_os = "linux") {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").map(|(_, state)| state.to_owned()).unwrap_or_default()
    } else {
        let state = Command::new("ps").args(["-o", "stat=", "-p", pid]).output().unwrap();
        String::from_utf8_lossy(&state.stdout).trim().to_owned()
    };
    !state.is_empty() && !state.starts_with('Z')
}

/// All of it, wherever the process that writes it is: they share their place in it.
fn text(file: &File) -> String {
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
