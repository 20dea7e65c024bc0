//! A server for many tests, so that only the first of them wait for its quarantine.

use std::{
    os::unix::process::CommandExt as _,
    process::{Child, Command, Stdio},
};

use super::RedisServer;

/// Waits for the end of its input, and then removes the server `$1` and its folder `$2`.
const CLEAN_UP: &str = r#"read -r _; kill -9 "$1"; rm -rf "$2""#;

/// A server for a `static`. That is never dropped, so a shell ends the server with this process.
pub struct SharedServer {
    server: RedisServer,
    _cleaner: Child,
}

impl SharedServer {
    pub fn start() -> Self {
        let server = RedisServer::start();

        let mut shell = Command::new("sh");
        shell.args(["-c", CLEAN_UP, "sh", &server.pid()]).arg(server.socket().parent().unwrap());
        // In a group of its own, the shell outlives a Ctrl-C.
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());

        Self { server, _cleaner: shell.spawn().unwrap() }
    }

    pub const fn server(&self) -> &RedisServer {
        &self.server
    }

    pub fn url(&self) -> String {
        self.server.url()
    }
}
