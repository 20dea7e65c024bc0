//! Runs the conformance suite on `PlainRedis`.

use std::sync::LazyLock;

use leasehold_redis::PlainRedis;
use leasehold_testkit::suite::{Fixture, Running};

use crate::support::{RedisServer, defaults};

struct OnPlainKeys;

impl Fixture for OnPlainKeys {
    type Backend = PlainRedis;

    async fn start(&self) -> Running<PlainRedis> {
        static SHARED: LazyLock<RedisServer> = LazyLock::new(RedisServer::start);
        let connect = || PlainRedis::connect(defaults(SHARED.url()));
        let (first, second) = futures::try_join!(connect(), connect()).unwrap();
        Running::on_real_time(first).with_second_client(second)
    }
}

leasehold_testkit::conformance!(OnPlainKeys, without = [
    queue: "whoever waits for a plain key tries again",
    shared: "a plain key has one holder",
    several_keys: "plain keys are taken one by one",
    downgrade: "a plain key has no readers",
]);
