//! The Redis backend keeps every promise of the contract, on a real server.

use leasehold_redis::{RedisBackend, RedisConfig};
use leasehold_testkit::suite::{Erased, Fixture, Running};

use crate::support::{RedisServer, defaults};

/// With the configuration that this makes of the default one.
struct OnARealServer(fn(RedisConfig) -> RedisConfig);

impl Fixture for OnARealServer {
    type Backend = RedisBackend;

    async fn start(&self) -> Running<RedisBackend> {
        let mut server = RedisServer::start();
        let connect = || (self.0)(defaults(server.url())).connect();
        let (first, second) = futures::try_join!(connect(), connect()).unwrap();
        // Only the roll call, which records the server's epoch, protects leases that the server
        // lost.
        let may_lose_data = server.command(&["EXISTS", "lh:life"]).int() == 1;
        Running::on_real_time(first).with_second_client(second).with_restart(move || {
            if may_lose_data { server.restart_empty() } else { server.restart_with_data() }
        })
    }
}

leasehold_testkit::conformance! {
    mod by_value: OnARealServer(|config| config),
    // All that differs from it: behind a trait object, several operations in one script, no
    // quarantine.
    mod erased: Erased(OnARealServer(|config| config.without_quarantine())),
}
