//! A `redis-server` (or what `LEASEHOLD_REDIS_SERVER` names) of a test's own, on a unix socket. It ends with the value.

use std::{
    env,
    io::{self, BufRead, BufReader},
    process::{Child, Command, Stdio},
    thread,
};

use tempfile::TempDir;

pub(crate) struct Server {
    directory: TempDir,
    process: Child,
}

impl Server {
    pub(crate) fn start() -> Self {
        let directory = TempDir::with_prefix("lh-").unwrap();
        let program = env::var_os("LEASEHOLD_REDIS_SERVER").unwrap_or("redis-server".into());
        let mut process = Command::new(program)
            .args(["--port", "0", "--save", "", "--unixsocket", "socket", "--dir"])
            .arg(directory.path())
            .stdout(Stdio::piped())
            .spawn()
            .expect("these tests need a redis-server, or one named by LEASEHOLD_REDIS_SERVER");
        let mut log = BufReader::new(process.stdout.take().unwrap());
        let mut line = String::new();
        while !line.to_lowercase().contains("ready to accept connections") {
            line.clear();
            assert!(log.read_line(&mut line).unwrap() > 0, "the server did not start");
        }
        // Read on, or it would stop at a full pipe.
        thread::spawn(move || io::copy(&mut log, &mut io::sink()));
        Self { directory, process }
    }

    pub(crate) fn url(&self) -> String {
        format!("redis+unix://{}/socket", self.directory.path().display())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}
