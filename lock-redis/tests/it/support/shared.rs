//! A server that many tests share, so that only the first ones wait for its quarantine.

use std::{
    os::unix::process::CommandExt as _,
    process::{Child, Command, Stdio},
};

use super::RedisServer;

/// Waits until stdin is closed, then kills the process `$1` and removes the directory `$2`.
const CLEAN_UP: &str = r#"read -r _; kill -9 "$1"; rm -rf "$2""#;

/// A server for use in a `static`. A `static` is never dropped, so a shell kills the server when
/// the test process exits.
pub struct SharedServer {
    server: RedisServer,
    _cleaner: Child,
}

impl SharedServer {
    pub fn start() -> Self {
        let server = RedisServer::start();

        let mut shell = Command::new("sh");
        shell.args(["-c", CLEAN_UP, "sh", &server.pid()]).arg(server.socket().parent().unwrap());
        // In its own process group, the shell survives a Ctrl-C.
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
