//! Every promise is kept for a user who may do no more than the documentation says.

use std::{fs, path::Path, time::Duration};

use leasehold::{LockBackend as _, Locker};
use leasehold_redis::{PlainRedis, RedisBackend};
use leasehold_testkit::suite::{Fixture, Running};

use crate::support::{self, RedisServer};

/// The rules in `docs/redis.md`, as they stand there: for locks, for administration, for the
/// preflight.
fn rules() -> [String; 3] {
    ["locks", "administration", "preflight"].map(rule)
}

pub(crate) fn rule(part: &str) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/redis.md");
    let page = fs::read_to_string(page).unwrap();
    let (_, after) = page.split_once(&format!("<!-- acl: {part} -->")).unwrap();
    let rule = after.split("```").nth(1).unwrap();
    let rule = rule.strip_prefix("text").unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    rule.strip_prefix("ACL SETUSER locks ").unwrap().replace(">SECRET", ">pw")
}

pub(crate) fn allow(server: &RedisServer, rule: &str) {
    let words: Vec<_> = ["ACL", "SETUSER", "locks"].into_iter().chain(rule.split(' ')).collect();
    server.command(&words);
}

async fn connect(server: &RedisServer) -> RedisBackend {
    let config = RedisBackend::builder(server.url_as("locks", "pw")).without_quarantine();
    let patient = Duration::from_secs(5);
    config.response_timeout(patient).connection_timeout(patient).connect().await.unwrap()
}

/// What the server refused this user, but for what the client library does without.
pub(crate) fn acl_denials(server: &RedisServer) -> Vec<String> {
    let log = server.command(&["ACL", "LOG"]).list().into_iter();
    log.map(|entry| format!("{:?}", entry.list()))
        .filter(|entry| !entry.contains("client|setinfo") && !entry.contains("Text(\"client\")"))
        .collect()
}

/// A server that fails the test at its end if it had to refuse anything.
struct Watched(RedisServer);

impl Drop for Watched {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            let refused = acl_denials(&self.0);
            assert!(refused.is_empty(), "the server refused: {refused:?}");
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
        Running::on_real_time(backend).with_guard(Watched(server))
    }
}

mod conformance {
    use super::LeastPrivilege;

    leasehold_testkit::conformance!(LeastPrivilege);
}

/// Without the rule for administration everything works but listing, which is denied by name.
#[tokio::test]
async fn only_listing_needs_more_than_locks_do() {
    let server = RedisServer::start();
    let [locks, administration, _] = rules();
    allow(&server, &locks);
    let backend = connect(&server).await;
    let locker = Locker::new(backend.clone());
    let guard = locker.lock("k").keep_alive().await.unwrap();
    assert!(locker.is_locked("k").await.unwrap());
    backend.health().await.unwrap();
    // The registry has lists of its own.
    let careful = RedisBackend::connect(server.url_as("locks", "pw")).await.unwrap();
    let other = support::exclusive("other");
    support::expect_granted(&careful, &other).await;
    careful.release(other.key(), other.id()).await.unwrap();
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
async fn the_rule_for_the_preflight_lets_it_read_everything() {
    let server = RedisServer::start_with(&["--appendonly", "yes", "--appendfsync", "always"]);
    for rule in rules() {
        allow(&server, &rule);
    }
    let found = connect(&server).await.preflight().await.unwrap();
    assert_eq!(found.findings(), [], "{found}");
    assert_eq!(acl_denials(&server), Vec::<String>::new());
}

#[tokio::test]
async fn plain_keys_need_a_few_commands_more() {
    let server = RedisServer::start();
    for part in ["locks", "administration", "plain"] {
        allow(&server, &rule(part));
    }
    let patient = Duration::from_secs(5);
    let config = RedisBackend::builder(server.url_as("locks", "pw")).response_timeout(patient);
    let plain = PlainRedis::connect(config.connection_timeout(patient)).await.unwrap();
    let locker = Locker::new(plain.clone());
    let guard = locker.lock("order:7").min_hold(patient).keep_alive().await.unwrap();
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
