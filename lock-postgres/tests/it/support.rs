//! What the tests share.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicU32, Ordering},
    },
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

/// Longer than anything takes on a busy machine.
pub(crate) const LONG: Duration = Duration::from_secs(30);

pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) static RUNTIME: LazyLock<Runtime> = LazyLock::new(Runtime::tokio);

/// Held by each test that keeps the processors busy, so that none spoils the deadlines of another.
pub(crate) static BUSY: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// A name that no other test has, for a database or a role.
pub(crate) fn unique(kind: &str) -> String {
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
        let name = unique("database");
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

/// A role that can log in, and nothing else.
pub(crate) fn new_user() -> String {
    let user = unique("user");
    PostgresServer::shared().sql(&format!("CREATE ROLE {user} LOGIN"));
    user
}

/// The defaults, but a busy machine is no fault.
pub(crate) fn patient(url: impl Into<String>) -> PostgresConfig {
    PostgresBackend::builder(url).response_timeout(LONG).connection_timeout(LONG)
}

pub(crate) async fn connect(url: impl Into<String>) -> PostgresBackend {
    patient(url).connect().await.unwrap()
}

/// A locker with its own connection, and the default settings.
pub(crate) async fn process(url: impl Into<String>) -> Locker {
    Locker::new(PostgresBackend::connect(url).await.unwrap())
}

/// A connection for the test's own SQL.
pub(crate) async fn session(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

pub(crate) async fn run(url: &str, sql: &str) {
    session(url).await.batch_execute(sql).await.unwrap();
}

pub(crate) async fn number(session: &Client, sql: &str) -> i64 {
    session.query_typed(sql, &[]).await.unwrap()[0].get(0)
}

pub(crate) fn request(key: &str, ttl: Duration) -> AcquireRequest {
    AcquireRequest::new(LockKey::new(key).unwrap(), RUNTIME.lease_id(), Ttl::new(ttl).unwrap())
}

pub(crate) async fn granted(backend: &PostgresBackend, request: &AcquireRequest) -> Grant {
    match backend.try_acquire(request).await.unwrap() {
        TryAcquire::Granted(grant) => grant,
        TryAcquire::Held(held) => panic!("{} is not granted: {held}", request.key()),
    }
}

/// Waits until something is true of a server, which tells nobody when it becomes so.
pub(crate) async fn until<F: Future<Output = bool>>(what: &str, is_so: impl Fn() -> F) {
    let limit = RUNTIME.now() + LONG;
    while !is_so().await {
        assert!(RUNTIME.now() < limit, "{what}: not within {LONG:?}");
        RUNTIME.sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) async fn until_waiters(backend: &PostgresBackend, key: &LockKey, count: usize) {
    let are_there =
        || async { backend.inspect(key).await.is_ok_and(|it| it.waiters.len() == count) };
    until("the waiters are in the queue", are_there).await;
}

pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    let outcome = timeout_at(RUNTIME.clock(), RUNTIME.now() + LONG, Box::pin(future)).await;
    outcome.unwrap_or_else(|| panic!("{what}: not within {LONG:?}"))
}
