//! Tests `PlainRedis`, whose keys are compatible with other lock libraries.

mod conformance;
mod foreign;
mod listing;
mod migration;
mod notifications;
mod restart;
mod stored;
mod tokens;

use std::time::Duration;

use leasehold_redis::PlainRedis;

use crate::support::{self, RedisServer, resp::Client, without_recovery};

/// A lock client that sends the same commands as redis-py, redlock, redsync and many others.
struct ForeignClient {
    client: Client,
    value: String,
}

/// The script with which those libraries release a key.
const COMPARE_AND_DELETE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

impl ForeignClient {
    fn new(server: &RedisServer) -> Self {
        Self { client: server.client(), value: support::id().expose_hex() }
    }

    fn call(&mut self, args: &[&str]) -> support::resp::Reply {
        self.client.call(args).unwrap()
    }

    fn try_lock(&mut self, key: &str) -> bool {
        let value = self.value.clone();
        self.call(&["SET", key, &value, "NX", "PX", "30000"]).text() == "OK"
    }

    /// Polls until the key is acquired, as those libraries do.
    async fn lock(&mut self, key: &str) {
        while !self.try_lock(key) {
            support::runtime().sleep(Duration::from_millis(1)).await;
        }
    }

    /// Acquires a free key with a fencing token, as described in `docs/migration.md`.
    fn lock_with_token(&mut self, key: &str) -> u64 {
        let value = self.value.clone();
        self.call(&["MULTI"]);
        self.call(&["SET", key, &value, "NX", "PX", "30000"]);
        self.call(&["TIME"]);
        let [set, time] = &self.call(&["EXEC"]).list()[..] else { panic!("expected two replies") };
        assert_eq!(set.clone().text(), "OK");

        let time = time.clone().list().into_iter().map(|part| part.text().parse::<u64>().unwrap());
        time.reduce(|seconds, micros| seconds * 1_000_000 + micros).unwrap()
    }

    /// Releases the key, and returns whether this client still held it.
    fn unlock(&mut self, key: &str) -> bool {
        let value = self.value.clone();
        self.call(&["EVAL", COMPARE_AND_DELETE, "1", key, &value]).int() == 1
    }
}

async fn connect(server: &RedisServer) -> PlainRedis {
    PlainRedis::connect(without_recovery(server)).await.unwrap()
}

/// Makes a key expire early, and waits until it is gone.
fn expire(server: &RedisServer, key: &str) {
    server.command(&["PEXPIRE", key, "1"]);
    support::server::until("the key has expired", || server.command(&["EXISTS", key]).int() == 0);
}
