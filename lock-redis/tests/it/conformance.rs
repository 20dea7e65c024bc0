//! The Redis backend keeps every promise of the contract, on a real server.

use leasehold_redis::{RedisBackend, RedisConfig};
use leasehold_testkit::suite::{Case, Erased, Fixture, Running};

use crate::support::{RedisServer, defaults};

/// With the configuration that this makes of the default one.
struct OnARealServer(fn(RedisConfig) -> RedisConfig);

impl OnARealServer {
    async fn on(&self, server: &RedisServer) -> Running<RedisBackend> {
        let connect = || (self.0)(defaults(server.url())).connect();
        let (first, second) = futures::try_join!(connect(), connect()).unwrap();
        Running::on_real_time(first).with_second_client(second)
    }
}

impl Fixture for OnARealServer {
    type Backend = RedisBackend;

    async fn start(&self) -> Running<RedisBackend> {
        let server = RedisServer::start();
        self.on(&server).await.with_guard(server)
    }

    async fn start_for(&self, case: &Case) -> Running<RedisBackend> {
        if !case.restarts() {
            return self.start().await;
        }
        // Redis appends each write to its file before it answers, so a kill loses none.
        let mut server = RedisServer::start_with(&["--appendonly", "yes", "--appendfsync", "no"]);
        let running = self.on(&server).await;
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

leasehold_testkit::conformance!(mod by_value: OnARealServer(|config| config));

#[cfg(feature = "__slow_tests")]
leasehold_testkit::conformance! {
    // All that differs from it: behind a trait object, several operations in one script, no
    // quarantine.
    mod erased: Erased(OnARealServer(|config| config.without_quarantine())),
}
