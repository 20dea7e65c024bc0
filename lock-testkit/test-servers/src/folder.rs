//! A server's temporary directory, and the cleanup that runs even if the test process is killed.

use std::{
    env,
    ffi::OsStr,
    fs,
    io::{self, Write as _},
    os::unix::{
        fs::{MetadataExt as _, PermissionsExt as _, chown},
        process::CommandExt as _,
    },
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use crate::server::poll_until;

/// The file that holds the server's PID. It must be removed when the server is reaped, because the
/// system can then reuse the PID.
const PID_FILE: &str = "pid";

/// The user and group for PostgreSQL and PgBouncer, which refuse to run as root.
const NOBODY: u32 = 65_534;

/// Waits for a line, or for the end of its input if this process is killed or has the folder in
/// a `static`. Then it runs `$2` to stop the server, and removes the folder `$1`.
const CLEAN_UP: &str = r#"
trap '' INT TERM HUP
read -r _
if [ -e "$1/pid" ] && read -r pid <"$1/pid"; then
    eval "$2"
    for _ in 1 2 3 4 5 6 7 8 9 10; do kill -0 "$pid" && sleep 0.1; done
fi
rm -rf "$1"
"#;

/// Requests an immediate shutdown. A background job ignores SIGQUIT unless it installs a handler,
/// which an old PgBouncer does not, so SIGTERM follows.
const STOP_POSTGRES: &str = r#"kill -QUIT "$pid" && kill -TERM "$pid" && kill -CONT "$pid""#;

/// Kills the process group, which includes the children that Redis forks to save its data.
pub(crate) const STOP_REDIS: &str = r#"kill -s KILL -- "-$pid""#;

#[derive(Debug)]
pub(crate) struct Folder {
    path: PathBuf,
    /// The folder's owner, unless that is the current user.
    user: Option<u32>,
    clean_up: Child,
}

impl Folder {
    pub(crate) fn for_redis() -> Self {
        Self::create("lh", STOP_REDIS)
    }

    pub(crate) fn for_postgres() -> Self {
        let mut folder = Self::create("lh-pg", STOP_POSTGRES);
        folder.user = (folder.path.metadata().unwrap().uid() == 0).then_some(NOBODY);
        chown(&folder.path, folder.user, folder.user).unwrap();
        folder
    }

    fn create(prefix: &str, stop_script: &str) -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        fs::create_dir_all(env::temp_dir()).unwrap();
        let path = loop {
            let number = NUMBER.fetch_add(1, Ordering::Relaxed);
            // The name is short, because the path of a socket is limited to about 100 bytes.
            let path = env::temp_dir().join(format!("{prefix}-{}-{number}", std::process::id()));
            match fs::create_dir(&path) {
                Ok(()) => break path,
                // A process in another container can have the same PID.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => panic!("can't create {}: {error}", path.display()),
            }
        };

        // In its own process group, the shell survives a signal to the test's group.
        let mut shell = Command::new("sh");
        shell.args(["-c", CLEAN_UP, "sh"]).arg(&path).arg(stop_script).process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { path, user: None, clean_up: shell.spawn().unwrap() }
    }

    pub(crate) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Writes a file that only the folder's owner can read, and returns its path.
    pub(crate) fn write(&self, name: &str, content: &str) -> PathBuf {
        let file = self.join(name);
        fs::write(&file, content).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        chown(&file, self.user, self.user).unwrap();
        file
    }

    /// Returns a command that runs in the folder, as its owner.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.path).stdin(Stdio::null());
        if let Some(user) = self.user {
            command.uid(user).gid(user).env("HOME", &self.path);
        }
        command
    }

    pub(crate) fn spawn(&self, server: &mut Command) -> Child {
        self.try_spawn(server).unwrap_or_else(|error| panic!("can't start {server:?}: {error}"))
    }

    /// Starts the server, registers it for cleanup, and appends its output to the log.
    pub(crate) fn try_spawn(&self, server: &mut Command) -> io::Result<Child> {
        let log = fs::File::options().create(true).append(true).open(self.join("log")).unwrap();
        let child = server.stdout(log.try_clone().unwrap()).stderr(log).spawn()?;
        self.write(PID_FILE, &format!("{}\n", child.id()));
        Ok(child)
    }

    /// Waits for a server's startup. Panics with its log if it exits or takes too long.
    pub(crate) fn wait_until_ready(
        &self,
        name: &str,
        server: &mut Child,
        mut is_ready: impl FnMut() -> bool,
    ) {
        let is_in_time = poll_until(|| {
            if let Some(status) = server.try_wait().unwrap() {
                self.unregister();
                panic!("{name} has ended: {status}\n{}", self.log());
            }
            is_ready()
        });
        assert!(is_in_time, "{name} accepts connections: not within 20 s\n{}", self.log());
    }

    /// Keeps the cleanup from signalling the server. Returns whether a server was registered.
    pub(crate) fn unregister(&self) -> bool {
        fs::remove_file(self.join(PID_FILE)).is_ok()
    }

    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.join("log")).unwrap()).into_owned()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // Closing the pipe is not enough if a forked child has inherited it.
        let _shell_is_gone = self.clean_up.stdin.as_mut().map(|input| input.write_all(b"\n"));
        let _status = self.clean_up.wait();
    }
}
