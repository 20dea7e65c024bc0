//! Runs the conformance suite on a single Redis server.

use std::sync::LazyLock;

use leasehold_redis::{RedisBackend, RedisConfig};
use leasehold_testkit::suite::{Case, Erased, Fixture, Running};

use crate::support::{RedisServer, defaults, without_recovery_at};

/// A configuration, and a shared server for the cases that need no restart. All clients of one
/// server must have the same quarantine setting.
struct OnARealServer {
    config: fn(String) -> RedisConfig,
    shared: &'static LazyLock<RedisServer>,
}

impl OnARealServer {
    fn with_quarantine() -> Self {
        static SHARED: LazyLock<RedisServer> = LazyLock::new(RedisServer::start);
        Self { config: defaults, shared: &SHARED }
    }

    fn without_quarantine() -> Self {
        static SHARED: LazyLock<RedisServer> = LazyLock::new(RedisServer::start);
        Self { config: without_recovery_at, shared: &SHARED }
    }

    async fn connect(&self, url: String) -> Running<RedisBackend> {
        let connect = || (self.config)(url.clone()).connect();
        let (first, second) = futures::try_join!(connect(), connect()).unwrap();
        Running::on_real_time(first).with_second_client(second)
    }
}

impl Fixture for OnARealServer {
    type Backend = RedisBackend;

    async fn start(&self) -> Running<RedisBackend> {
        self.connect(self.shared.url()).await
    }

    async fn start_for(&self, case: &Case) -> Running<RedisBackend> {
        if !case.restarts() {
            return self.start().await;
        }

        // Redis appends each write to the AOF before it responds, so a kill loses no data.
        let mut server = RedisServer::start_with(&["--appendonly", "yes", "--appendfsync", "no"]);
        let running = self.connect(server.url()).await;

        // Lost leases are only protected if a heartbeat has recorded the server's epoch. The
        // generated cases need more: the server must keep every lease.
        let may_lose_data =
            server.command(&["EXISTS", "lh:life"]).int() == 1 && !case.name().contains("generated");
        running.with_restart(move || {
            server.kill();
            if may_lose_data {
                server.start_again_with(&["--appendonly", "no"]);
            } else {
                server.start_again();
            }
        })
    }
}

leasehold_testkit::conformance!(mod by_value: OnARealServer::with_quarantine());

#[cfg(feature = "__slow_tests")]
leasehold_testkit::conformance! {
    // Covers all differences from `by_value` at once: a trait object, several operations in one
    // script, and no quarantine.
    mod erased: Erased(OnARealServer::without_quarantine()),
}
