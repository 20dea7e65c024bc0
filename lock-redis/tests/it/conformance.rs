//! The Redis backend keeps every promise of the contract, on a real server.

use std::sync::LazyLock;

use leasehold_redis::{RedisBackend, RedisConfig};
use leasehold_testkit::suite::{Case, Erased, Fixture, Running};

use crate::support::{RedisServer, defaults, shared::SharedServer, without_recovery_at};

/// Settings, and a server for the cases that don't crash theirs. Clients of one server must agree
/// on the quarantine.
struct OnARealServer {
    config: fn(String) -> RedisConfig,
    shared: &'static LazyLock<SharedServer>,
}

impl OnARealServer {
    fn with_quarantine() -> Self {
        static SHARED: LazyLock<SharedServer> = LazyLock::new(SharedServer::start);
        Self { config: defaults, shared: &SHARED }
    }

    fn without_quarantine() -> Self {
        static SHARED: LazyLock<SharedServer> = LazyLock::new(SharedServer::start);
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
        // Redis appends each write to its file before it answers, so a kill loses none.
        let mut server = RedisServer::start_with(&["--appendonly", "yes", "--appendfsync", "no"]);
        let running = self.connect(server.url()).await;
        // Only the heartbeat, which records the server's epoch, protects leases that the server
        // lost. The generated restarts ask for more than that: the server must have every lease.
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
    // All that differs from it: behind a trait object, several operations in one script, no
    // quarantine.
    mod erased: Erased(OnARealServer::without_quarantine()),
}
