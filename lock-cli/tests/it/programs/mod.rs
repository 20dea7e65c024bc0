//! What a whole program can do to the library: block its log, fork, or use up its descriptors. Each
//! test has a process of its own. They are here because this package has both backends.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

mod blocked;
mod process;

use std::{env, process::Command, thread};

use futures::executor::block_on;
use leasehold::{Locker, Result};
use leasehold_postgres::PostgresBackend;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::{PostgresServer, RedisServer, until};

/// Runs the calling test again, alone in a process, and there it calls `test`.
fn alone(test: impl FnOnce()) {
    const ALONE: &str = "TEST_IS_ALONE";
    if env::var_os(ALONE).is_some() {
        return test();
    }
    let mut again = Command::new(env::current_exe().unwrap());
    again.args(["--exact", thread::current().name().unwrap()]).env(ALONE, "1");
    let output = again.output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(output.status.success() && said.contains(" 1 passed"), "{said}");
}

/// Calls `test` with the url of each kind of server.
fn on_both(test: fn(&str)) {
    on(RedisServer::start().url(), test);
    on(PostgresServer::start().url(), test);
}

/// Calls `test` with this url, and fails if it hangs.
fn on(url: String, test: fn(&str)) {
    let testing = thread::Builder::new().name("program".to_owned());
    let testing = testing.spawn(move || test(&url)).unwrap();
    until("the program ends", || testing.is_finished());
    testing.join().unwrap();
}

async fn connect(url: &str) -> Result<Locker> {
    Ok(match url.starts_with("redis") {
        true => Locker::new(RedisBackend::connect(url).await?),
        false => Locker::new(PostgresBackend::connect(url).await?),
    })
}

fn locker(url: &str) -> Locker {
    block_on(connect(url)).unwrap()
}
