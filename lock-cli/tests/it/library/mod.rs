//! Tests of the libraries that are here because this crate depends on both backends.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

mod auth;
mod blocked_callbacks;
#[cfg(feature = "__slow_tests")]
mod defaults;
mod exit;
mod jobs;
mod process;

use std::{env, thread};

use futures::executor::block_on;
use leasehold::{Config, Locker, Result};
use leasehold_postgres::PostgresBackend;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::{PostgresServer, RedisServer, until};

use crate::support::assert_passes_in_subprocess;

/// Reruns the calling test in its own process, and calls `test` there. Use this for tests that
/// change process-wide state.
fn in_subprocess(test: impl FnOnce()) {
    const IN_SUBPROCESS: &str = "TEST_IS_ALONE";
    if env::var_os(IN_SUBPROCESS).is_some() {
        return test();
    }

    assert_passes_in_subprocess(&[(IN_SUBPROCESS, "1")]);
}

/// Calls `test` with the URL of a Redis server, and then of a PostgreSQL server.
fn on_each_backend(test: fn(&str)) {
    run_with_deadline(RedisServer::start().url(), test);
    run_with_deadline(PostgresServer::start().url(), test);
}

/// Calls `test` with this URL, and fails if it hangs.
fn run_with_deadline(url: String, test: fn(&str)) {
    let test_thread = thread::Builder::new().name("program".to_owned());
    let test_thread = test_thread.spawn(move || test(&url)).unwrap();
    until("the test thread finishes", || test_thread.is_finished());
    test_thread.join().unwrap();
}

async fn connect(url: &str) -> Result<Locker> {
    connect_with(url, Config::default()).await
}

async fn connect_with(url: &str, config: Config) -> Result<Locker> {
    Ok(match url.starts_with("redis") {
        true => Locker::with_config(RedisBackend::connect(url).await?, config),
        false => Locker::with_config(PostgresBackend::connect(url).await?, config),
    })
}

fn connect_blocking(url: &str) -> Locker {
    block_on(connect(url)).unwrap()
}
