//! Tests that Redis keys under a hash tag are distinct and in one slot, for any lock key.

use leasehold::fenced::FencedStore as _;
use leasehold_redis::{FencedRedis, RedisConfig};
use leasehold_test_servers::sharded::ShardedProxy;

use crate::support::{RedisServer, exclusive, expect_granted, lenient_locker, without_recovery_at};

const KEYS: [&str; 14] = [
    "a",
    "a]",
    "a%5D",
    "a]:fenced",
    "[a]",
    "{a}",
    "{lh}",
    "{}",
    "}{",
    "*",
    "?",
    "a\\",
    "floor",
    "ключ b",
];

#[tokio::test]
async fn odd_keys_are_locked_fenced_and_listed_with_one_pair_of_braces() {
    let server = RedisServer::start();
    let config = without_recovery_at(ShardedProxy::strict(&server).url()).prefix("{lh}");
    let locker = lenient_locker(config.clone().connect().await.unwrap());
    let store = FencedRedis::connect(config).await.unwrap();

    let mut guards = Vec::new();
    for key in KEYS {
        let guard = locker.lock(key).keep_alive().await.unwrap();
        store.write(key, guard.fence(), b"1").await.unwrap().or_lost().unwrap();
        guards.push(guard);
    }
    for name in server.names() {
        assert!(!name.strip_prefix("{lh}:").unwrap().contains(['{', '}']), "{name}");
    }

    for other in ["lh", "{lh:}", "{l}"] {
        expect_granted(
            &without_recovery_at(server.url()).prefix(other).connect().await.unwrap(),
            &exclusive("a"),
        )
        .await;
    }
    for prefix in KEYS.into_iter().chain([""]) {
        let expected = KEYS.iter().filter(|key| key.starts_with(prefix)).count();
        assert_eq!(locker.list(prefix).await.unwrap().len(), expected, "{prefix}");
    }
    assert_eq!(ShardedProxy::rejected_keys(&server), [""; 0]);
}

#[test]
fn braces_must_enclose_the_whole_prefix() {
    let validate = |prefix: &str| RedisConfig::new("redis://127.0.0.1").prefix(prefix).validate();
    let [longest, too_long] = [126, 127].map(|length| format!("{{{}}}", "x".repeat(length)));

    for prefix in ["{a}", "{shop:locks/1}", &longest] {
        validate(prefix).unwrap();
    }
    for prefix in ["{", "{}", "{a", "a}", "{{a}}", "{a}{b}", "{a}:b", "a:{b}", "{a*}", &too_long] {
        let error = validate(prefix).unwrap_err();
        assert!(error.to_string().contains("around the whole prefix"), "{error}");
    }
}

#[test]
fn proxy_checks_first_and_last_braces_of_undeclared_keys() {
    let server = RedisServer::start();
    let mut client = redis::Client::open(ShardedProxy::strict(&server).url()).unwrap();

    for (key, is_allowed) in [("{a}:b", true), ("{a}:{b}", false), ("{b}:{a}", false), ("b", false)]
    {
        let script = ["return redis.pcall('DEL', KEYS[1], ARGV[1])", "1", "{a}", key];
        assert_eq!(redis::cmd("EVAL").arg(&script).exec(&mut client).is_ok(), is_allowed, "{key}");
    }
    assert_eq!(ShardedProxy::rejected_keys(&server).len(), 3);
}
