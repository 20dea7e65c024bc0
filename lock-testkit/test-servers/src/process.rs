//! The process of a Redis server or Sentinel.

use std::{
    fs,
    os::unix::process::CommandExt as _,
    process::{Child, Command, Stdio},
};

use crate::{
    folder::{Folder, STOP_REDIS},
    resp::Client,
    server::BINARY,
};

/// The name of the Unix socket in the folder, on which the process must listen.
pub(crate) const SOCKET: &str = "s";

/// Kills the process and removes its folder when dropped.
#[derive(Debug)]
pub(crate) struct RedisProcess {
    pub(crate) folder: Folder,
    child: Child,
}

impl RedisProcess {
    /// Runs `command`, and waits until the server responds.
    pub(crate) fn start(folder: Folder, command: Command) -> Self {
        let mut process = Self { child: spawn(&folder, command), folder };
        process.wait_until_ready();
        process
    }

    /// Replaces the process with a new one in the same folder.
    pub(crate) fn restart(&mut self, command: Command) {
        self.kill();
        for name in [SOCKET, "log"] {
            let _may_be_missing = fs::remove_file(self.folder.join(name));
        }

        self.child = spawn(&self.folder, command);
        self.wait_until_ready();
    }

    pub(crate) fn pid(&self) -> String {
        self.child.id().to_string()
    }

    /// Kills the process and its children, even if it is paused. A second call does nothing.
    pub(crate) fn kill(&mut self) {
        let _may_have_exited = self.child.kill();

        // The ID of the process group can't be reused until `wait` has reaped its leader.
        if self.folder.unregister() {
            let mut shell = Command::new("sh");
            let _may_be_empty = shell.args(["-c", STOP_REDIS]).env("pid", self.pid()).output();
        }
        let _status = self.child.wait();
    }

    fn wait_until_ready(&mut self) {
        let socket = self.folder.join(SOCKET);
        self.folder.wait_until_ready("the server", &mut self.child, || {
            // An error such as `NOAUTH` or `LOADING` is a response too.
            Client::connect(&socket).and_then(|mut client| client.call(&["PING"])).is_ok()
        });
    }
}

impl Drop for RedisProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(folder: &Folder, mut command: Command) -> Child {
    folder.try_spawn(command.process_group(0).stdin(Stdio::null())).unwrap_or_else(|error| {
        panic!(
            "can't start {}: {error}. Install redis-server (Debian: `apt-get install redis-server`) \
             or valkey-server, or name one in {BINARY}",
            command.get_program().display()
        )
    })
}
