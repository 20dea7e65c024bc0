//! Tests that the documented ACL rules are sufficient.

use std::{fs, path::Path, time::Duration};

use leasehold::{LockBackend as _, Locker};
use leasehold_redis::{PlainRedis, RedisBackend};
use leasehold_testkit::suite::{Fixture, Running};

use crate::support::{self, RedisServer};

/// Returns the documented rules for locks, for administration and for the preflight.
fn rules() -> [String; 3] {
    ["locks", "administration", "preflight"].map(rule)
}

/// Reads one ACL rule from `docs/redis.md`.
pub(crate) fn rule(part: &str) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/redis.md");
    let page = fs::read_to_string(page).unwrap();
    let (_, after) = page.split_once(&format!("<!-- acl: {part} -->")).unwrap();
    let rule = after.split("```").nth(1).unwrap();
    let rule = rule.strip_prefix("text").unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    rule.strip_prefix("ACL SETUSER locks ").unwrap().replace(">SECRET", ">pw")
}

/// Applies an ACL rule to the user `locks`.
pub(crate) fn allow(server: &RedisServer, rule: &str) {
    let args: Vec<_> = ["ACL", "SETUSER", "locks"].into_iter().chain(rule.split(' ')).collect();
    server.command(&args);
}

async fn connect(server: &RedisServer) -> RedisBackend {
    let config = RedisBackend::builder(server.url_as("locks", "pw")).without_quarantine();
    let timeout = Duration::from_secs(5);
    config.response_timeout(timeout).connection_timeout(timeout).connect().await.unwrap()
}

/// Returns the entries of `ACL LOG`, except for optional `CLIENT` commands.
pub(crate) fn acl_denials(server: &RedisServer) -> Vec<String> {
    let log = server.command(&["ACL", "LOG"]).list().into_iter();
    log.map(|entry| format!("{:?}", entry.list()))
        .filter(|entry| !entry.contains("client|setinfo") && !entry.contains("Text(\"client\")"))
        .collect()
}

/// Fails the test on drop if the server has denied any command.
struct NoDenials(RedisServer);

impl Drop for NoDenials {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            let denied = acl_denials(&self.0);
            assert!(denied.is_empty(), "the server denied: {denied:?}");
        }
    }
}

struct LeastPrivilege;

impl Fixture for LeastPrivilege {
    type Backend = RedisBackend;

    async fn start(&self) -> Running<RedisBackend> {
        let server = RedisServer::start();
        let [locks, administration, _] = rules();
        allow(&server, &locks);
        allow(&server, &administration);

        let backend = connect(&server).await;
        Running::on_real_time(backend).with_guard(NoDenials(server))
    }
}

mod conformance {
    use super::LeastPrivilege;

    leasehold_testkit::conformance!(LeastPrivilege);
}

#[tokio::test]
async fn only_list_needs_extra_acl_permissions() {
    let server = RedisServer::start();
    let [locks, administration, _] = rules();
    allow(&server, &locks);
    let backend = connect(&server).await;
    let locker = Locker::new(backend.clone());

    let guard = locker.lock("k").keep_alive().await.unwrap();
    assert!(locker.is_locked("k").await.unwrap());
    backend.health().await.unwrap();

    // Recovery uses additional Redis keys for its registry.
    let with_recovery = RedisBackend::connect(server.url_as("locks", "pw")).await.unwrap();
    let other = support::exclusive("other");
    support::expect_granted(&with_recovery, &other).await;
    with_recovery.release(other.key(), other.id()).await.unwrap();

    assert_eq!(locker.revoke("k").await.unwrap().leases, 1);
    drop(guard);
    assert_eq!(acl_denials(&server), Vec::<String>::new());

    let error = locker.list("").await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (leasehold::ErrorKind::Denied, Some("NOPERM")));
    assert_eq!(error.operation(), Some("list"));

    allow(&server, &administration);
    assert_eq!(locker.list("").await.unwrap().len(), 0);
    assert!(backend.capabilities().has(leasehold::Capability::Admin));
}

#[tokio::test]
async fn preflight_rule_allows_every_check() {
    let server = RedisServer::start_with(&["--appendonly", "yes", "--appendfsync", "always"]);
    for rule in rules() {
        allow(&server, &rule);
    }

    let report = connect(&server).await.preflight().await.unwrap();
    assert_eq!(report.findings(), [], "{report}");
    assert_eq!(acl_denials(&server), Vec::<String>::new());
}

#[tokio::test]
async fn plain_redis_works_with_its_documented_rule() {
    let server = RedisServer::start();
    for part in ["locks", "administration", "plain"] {
        allow(&server, &rule(part));
    }

    let timeout = Duration::from_secs(5);
    let config = RedisBackend::builder(server.url_as("locks", "pw")).response_timeout(timeout);
    let plain = PlainRedis::connect(config.connection_timeout(timeout)).await.unwrap();
    let locker = Locker::new(plain.clone());

    let guard = locker.lock("order:7").min_hold(timeout).keep_alive().await.unwrap();
    let extended = plain.extend(guard.key(), support::id(), support::long_ttl()).await.unwrap();
    assert_eq!(extended, leasehold::Extension::Lost);

    let waiting = locker.lock("order:7").wait(Duration::from_millis(300)).await;
    assert_eq!(waiting.unwrap_err().kind(), leasehold::ErrorKind::Contended);

    guard.release().await.unwrap();
    assert_eq!(locker.list("").await.unwrap().len(), 1);
    assert_eq!(locker.revoke("order:7").await.unwrap().leases, 1);

    server.command(&["HSET", "order:8", "a", "1"]);
    assert!(locker.try_acquire("order:8").await.unwrap().is_none());

    assert_eq!(acl_denials(&server), Vec::<String>::new());
}
