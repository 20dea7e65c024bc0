//! The folder of a server, and the user as whom it runs.

use std::{
    env,
    ffi::OsStr,
    fs,
    os::unix::{
        fs::{MetadataExt as _, PermissionsExt as _, chown},
        process::CommandExt as _,
    },
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

/// The file with the id of the server's process, while that runs.
pub(super) const PID: &str = "pid";

/// PostgreSQL and PgBouncer refuse to run as root.
const NOBODY: u32 = 65_534;

/// Waits for the end of its input, which also comes if this process is killed or has the folder in
/// a `static`. Then it stops the server and removes the folder. A background job inherits that
/// SIGQUIT is ignored, and an old PgBouncer leaves it so. That one ends by SIGTERM.
const CLEAN_UP: &str = r#"
trap '' INT TERM HUP
read -r _
if [ -e "$1/pid" ] && read -r pid <"$1/pid" && kill -QUIT "$pid"; then
    kill -TERM "$pid"
    kill -CONT "$pid"
    for _ in 1 2 3 4 5 6 7 8 9 10; do kill -0 "$pid" && sleep 0.1; done
fi
rm -rf "$1"
"#;

#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    user: Option<u32>,
    clean_up: Child,
}

impl Folder {
    pub(super) fn new() -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        // Short: a socket's path holds some hundred bytes at most.
        let path = env::temp_dir().join(format!("lh-pg-{}-{number}", std::process::id()));
        fs::create_dir(&path).unwrap();
        let user = (path.metadata().unwrap().uid() == 0).then_some(NOBODY);
        chown(&path, user, user).unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-c", CLEAN_UP, "sh"]).arg(&path).process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { path, user, clean_up: shell.spawn().unwrap() }
    }

    pub(super) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(super) fn write(&self, name: &str, content: &str) -> PathBuf {
        let file = self.join(name);
        fs::write(&file, content).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        chown(&file, self.user, self.user).unwrap();
        file
    }

    /// A command that runs in the folder, as its owner.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.path).stdin(Stdio::null());
        if let Some(user) = self.user {
            command.uid(user).gid(user).env("HOME", &self.path);
        }
        command
    }

    /// Starts the server, whose output is the [`log`](Self::log).
    pub(super) fn spawn(&self, server: &mut Command) -> Child {
        let log = fs::File::options().create(true).append(true).open(self.join("log")).unwrap();
        let child = server.stdout(log.try_clone().unwrap()).stderr(log).spawn();
        let child = child.unwrap_or_else(|error| panic!("can't start {server:?}: {error}"));
        self.write(PID, &format!("{}\n", child.id()));
        child
    }

    pub(super) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.join("log")).unwrap()).into_owned()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // This closes its input first.
        let _gone = self.clean_up.wait();
    }
}
