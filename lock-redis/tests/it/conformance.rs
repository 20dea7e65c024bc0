//! The Redis backend keeps every promise of the contract, on a real server.

use leasehold_redis::{RedisBackend, RedisConfig};
use leasehold_testkit::suite::{Erased, Fixture, Running};

use crate::support::{RedisServer, defaults};

/// With the configuration that this makes of the default one.
struct OnARealServer(fn(RedisConfig) -> RedisConfig);

impl Fixture for OnARealServer {
    type Backend = RedisBackend;

    async fn start(&self) -> Running<RedisBackend> {
        let server = RedisServer::start();
        let backend = (self.0)(defaults(server.url())).connect().await.unwrap();
        Running::on_real_time(backend).with_guard(server)
    }
}

leasehold_testkit::conformance! {
    mod by_value: OnARealServer(|config| config),
    // All that differs from it: behind a trait object, several operations in one script, no quarantine.
    mod erased: Erased(OnARealServer(|config| config.always_grouped().without_quarantine())),
}
