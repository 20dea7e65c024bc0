//! Locks on keys that other libraries use too.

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

/// What redis-py, redlock, redsync and many others do, in the bare commands.
struct ForeignClient {
    client: Client,
    value: String,
}

/// How such a library gives a key back.
const COMPARE_AND_DELETE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

impl ForeignClient {
    fn new(server: &RedisServer) -> Self {
        Self { client: server.client(), value: support::id().expose_hex() }
    }

    fn call(&mut self, words: &[&str]) -> support::resp::Reply {
        self.client.call(words).unwrap()
    }

    fn try_lock(&mut self, key: &str) -> bool {
        let value = self.value.clone();
        self.call(&["SET", key, &value, "NX", "PX", "30000"]).text() == "OK"
    }

    /// Tries again until it is granted, as those libraries do.
    async fn lock(&mut self, key: &str) {
        while !self.try_lock(key) {
            support::runtime().sleep(Duration::from_millis(1)).await;
        }
    }

    /// The same with a fencing token, as `docs/migration.md` says it.
    fn lock_with_token(&mut self, key: &str) -> u64 {
        let value = self.value.clone();
        self.call(&["MULTI"]);
        self.call(&["SET", key, &value, "NX", "PX", "30000"]);
        self.call(&["TIME"]);
        let [set, time] = &self.call(&["EXEC"]).list()[..] else { panic!("two answers") };
        assert_eq!(set.clone().text(), "OK");
        let time = time.clone().list().into_iter().map(|part| part.text().parse::<u64>().unwrap());
        time.reduce(|seconds, micros| seconds * 1_000_000 + micros).unwrap()
    }

    /// Whether it still held the key.
    fn unlock(&mut self, key: &str) -> bool {
        let value = self.value.clone();
        self.call(&["EVAL", COMPARE_AND_DELETE, "1", key, &value]).int() == 1
    }
}

async fn connect(server: &RedisServer) -> PlainRedis {
    PlainRedis::connect(without_recovery(server)).await.unwrap()
}

/// A lease or another's lock is over before its time.
fn expire(server: &RedisServer, key: &str) {
    server.command(&["PEXPIRE", key, "1"]);
    support::server::until("the key has expired", || server.command(&["EXISTS", key]).int() == 0);
}
