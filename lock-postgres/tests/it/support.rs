//! Helpers that the tests share.

use std::{
    env,
    process::Command,
    sync::{
        LazyLock,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::Duration,
};

use leasehold::{
    LockBackend, LockKey, Locker, Runtime, Ttl,
    backend::{AcquireRequest, Grant, TryAcquire},
    timeout_at,
};
use leasehold_postgres::{PostgresBackend, PostgresConfig};
use leasehold_test_servers::{PostgresServer, Relay};
use tokio_postgres::{Client, NoTls};

/// A timeout that no operation reaches, even on a busy machine.
pub(crate) const LONG: Duration = Duration::from_secs(30);

pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) static RUNTIME: LazyLock<Runtime> = LazyLock::new(Runtime::tokio);

/// Serializes the CPU-heavy tests, so that they don't make each other miss deadlines.
pub(crate) static CPU_HEAVY: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// A name that no other test has, for a database or a role.
pub(crate) fn unique_name(kind: &str) -> String {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    format!("{kind}_{}", NUMBER.fetch_add(1, Ordering::Relaxed))
}

/// An empty database on the shared server.
pub(crate) struct Database {
    pub(crate) name: String,
}

impl Database {
    pub(crate) fn new() -> Self {
        Self::with("")
    }

    pub(crate) fn with(options: &str) -> Self {
        let name = unique_name("database");
        PostgresServer::shared().sql(&format!("CREATE DATABASE {name} {options}"));
        Self { name }
    }

    pub(crate) fn url(&self) -> String {
        self.url_as("postgres")
    }

    pub(crate) fn relay(&self) -> Relay {
        Relay::to_postgres(PostgresServer::shared(), &self.name)
    }

    pub(crate) fn url_as(&self, user: &str) -> String {
        PostgresServer::shared().url_of(user, &self.name)
    }
}

/// Creates a role that can log in, but has no other privileges.
pub(crate) fn new_user() -> String {
    let user = unique_name("user");
    PostgresServer::shared().sql(&format!("CREATE ROLE {user} LOGIN"));
    user
}

/// The default configuration, with timeouts that tolerate a busy machine.
pub(crate) fn lenient_config(url: impl Into<String>) -> PostgresConfig {
    PostgresBackend::builder(url).response_timeout(LONG).connection_timeout(LONG)
}

pub(crate) async fn connect(url: impl Into<String>) -> PostgresBackend {
    lenient_config(url).connect().await.unwrap()
}

/// A locker with its own connection, and the default settings.
pub(crate) async fn connect_locker(url: impl Into<String>) -> Locker {
    Locker::new(PostgresBackend::connect(url).await.unwrap())
}

/// A connection for the test's own SQL.
pub(crate) async fn session(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

pub(crate) async fn execute(url: &str, sql: &str) {
    session(url).await.batch_execute(sql).await.unwrap();
}

pub(crate) async fn query_i64(session: &Client, sql: &str) -> i64 {
    session.query_typed(sql, &[]).await.unwrap()[0].get(0)
}

pub(crate) fn request(key: &str, ttl: Duration) -> AcquireRequest {
    AcquireRequest::new(LockKey::new(key).unwrap(), RUNTIME.lease_id(), Ttl::new(ttl).unwrap())
}

pub(crate) async fn expect_granted(backend: &PostgresBackend, request: &AcquireRequest) -> Grant {
    match backend.try_acquire(request).await.unwrap() {
        TryAcquire::Granted(grant) => grant,
        TryAcquire::Held(held) => panic!("{} is not granted: {held}", request.key()),
    }
}

/// Polls `condition` until it holds, and panics after [`LONG`].
pub(crate) async fn wait_until<F: Future<Output = bool>>(
    description: &str,
    condition: impl Fn() -> F,
) {
    let deadline = RUNTIME.now() + LONG;
    while !condition().await {
        assert!(RUNTIME.now() < deadline, "{description}: not within {LONG:?}");
        RUNTIME.sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until `standby` streams from `primary`, and has all of its commits so far.
pub(crate) async fn wait_for_replay(primary: &PostgresServer, standby: &PostgresServer) {
    let written = primary.sql("SELECT pg_current_wal_lsn()");
    let replayed = format!(
        "SELECT pg_last_wal_replay_lsn() >= '{written}' FROM pg_stat_wal_receiver
        WHERE status = 'streaming'"
    );
    wait_until("the standby catches up", || async { standby.sql(&replayed) == "t" }).await;
}

pub(crate) async fn wait_for_waiters(backend: &PostgresBackend, key: &LockKey, count: usize) {
    let are_queued =
        || async { backend.inspect(key).await.is_ok_and(|state| state.waiters.len() == count) };
    wait_until("the waiters are in the queue", are_queued).await;
}

/// Awaits `future`, and panics after [`LONG`].
pub(crate) async fn expect_in_time<T>(description: &str, future: impl Future<Output = T>) -> T {
    let outcome = timeout_at(RUNTIME.clock(), RUNTIME.now() + LONG, Box::pin(future)).await;
    outcome.unwrap_or_else(|| panic!("{description}: not within {LONG:?}"))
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
