//! Tests that a rolling migration from another library loses no update, unless it skips a step.

use std::{process::Command, sync::Arc, time::Duration};

use futures::future::join_all;
use leasehold::{Config, LockBackend, Locker, wrap::QuorumBackend};
use rslock::LockManager;

use super::{ForeignClient, connect};
use crate::support::{RedisServer, resp::Client, without_recovery};

/// How a version of a service locks the stock.
#[derive(Clone, Copy, Debug)]
enum Version {
    NoLock,
    OtherLibrary,
    Plain,
    /// The real redis-py library.
    RedisPy,
    /// The real rslock crate.
    Rslock,
    /// Locks the plain key, and then Leasehold's own record.
    Both,
    /// Locks both through one `QuorumBackend::all`.
    BothAsQuorum,
    OwnRecord,
}

use Version::{Both, BothAsQuorum, NoLock, OtherLibrary, OwnRecord, Plain, RedisPy, Rslock};

const INCREMENTS: u64 = 500;
/// Long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Increments the stock non-atomically, so that concurrent calls lose updates.
fn add_one(client: &mut Client) {
    let stock = client.call(&["GET", "stock"]).unwrap().text().parse().unwrap_or(0_u64);
    client.call(&["SET", "stock", &(stock + 1).to_string()]).unwrap();
}

async fn run_service(server: Arc<RedisServer>, version: Version) {
    let mut client = server.client();
    let mut other = ForeignClient::new(&server);
    let mut rslock = LockManager::new(vec![server.url()]);
    rslock.set_retry(u32::MAX, Duration::from_millis(1));

    let config = Config::builder().op_timeout(TIMEOUT / 6).wait(TIMEOUT).build().unwrap();
    let plain = Locker::with_config(connect(&server).await, config.clone());
    let record = without_recovery(&server).connect().await.unwrap();
    let kinds: [Arc<dyn LockBackend>; 2] =
        [Arc::new(connect(&server).await), Arc::new(record.clone())];
    let quorum = Locker::with_config(QuorumBackend::all(kinds).unwrap(), config.clone());
    let own = Locker::with_config(record, config);

    for _ in 0..INCREMENTS {
        // `ForeignClient` blocks its thread, so let the tasks of other connections run.
        tokio::task::yield_now().await;
        match version {
            NoLock => add_one(&mut client),
            OtherLibrary => {
                other.lock("lock:stock").await;
                add_one(&mut client);
                assert!(other.unlock("lock:stock"));
            }
            RedisPy => return run_redis_py(&server).await,
            Rslock => {
                let guard = rslock.acquire("lock:stock", Duration::from_secs(30)).await.unwrap();
                add_one(&mut client);
                guard.release().await;
            }
            Plain => {
                let guard = plain.acquire("lock:stock").await.unwrap();
                add_one(&mut client);
                guard.release().await.unwrap().or_lost().unwrap();
            }
            Both => {
                let first = plain.acquire("lock:stock").await.unwrap();
                let second = own.acquire("lock:stock").await.unwrap();
                assert!(second.token() > first.token());
                add_one(&mut client);
                second.release().await.unwrap().or_lost().unwrap();
                first.release().await.unwrap().or_lost().unwrap();
            }
            BothAsQuorum => {
                let guard = quorum.acquire("lock:stock").await.unwrap();
                add_one(&mut client);
                guard.release().await.unwrap().or_lost().unwrap();
            }
            OwnRecord => {
                let guard = own.acquire("lock:stock").await.unwrap();
                add_one(&mut client);
                guard.release().await.unwrap().or_lost().unwrap();
            }
        }
    }
}

/// A Python program that makes the same increments under redis-py's lock.
const REDIS_PY: &str = "import redis, sys
client = redis.Redis.from_url(sys.argv[1])
for _ in range(int(sys.argv[2])):
    with client.lock('lock:stock', timeout=30, sleep=0.001):
        client.set('stock', int(client.get('stock') or 0) + 1)
";

async fn run_redis_py(server: &RedisServer) {
    let python = std::env::var_os("LEASEHOLD_PYTHON").unwrap_or_else(|| "python3".into());
    let mut command = Command::new(python);
    command.args(["-c", REDIS_PY, &server.url().replace("redis+", ""), &INCREMENTS.to_string()]);

    let status = tokio::task::spawn_blocking(move || command.status()).await.unwrap();
    assert!(status.unwrap().success(), "is redis-py installed?");
}

/// Runs two services of each version concurrently, and returns the number of lost updates.
async fn lost_updates(versions: [Version; 2]) -> u64 {
    let server = Arc::new(RedisServer::start_with(&["--notify-keyspace-events", "Kgx"]));
    let services = versions.into_iter().chain(versions);
    let services = services.map(|version| tokio::spawn(run_service(Arc::clone(&server), version)));
    for result in join_all(services).await {
        result.unwrap();
    }

    let stock: u64 = server.command(&["GET", "stock"]).text().parse().unwrap();
    4 * INCREMENTS - stock
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_update_is_lost_beside_another_library() {
    assert!(lost_updates([NoLock, NoLock]).await > 0, "the test must be able to lose updates");
    assert_eq!(lost_updates([OtherLibrary, Plain]).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_update_is_lost_in_any_migration_step() {
    assert_eq!(lost_updates([OtherLibrary, Both]).await, 0);
    assert_eq!(lost_updates([Both, OwnRecord]).await, 0);
    assert_eq!(lost_updates([OtherLibrary, BothAsQuorum]).await, 0);
    assert_eq!(lost_updates([BothAsQuorum, OwnRecord]).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn skipping_the_middle_migration_step_loses_updates() {
    assert!(lost_updates([OtherLibrary, OwnRecord]).await > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs redis-py: `./test libraries` installs it"]
async fn no_update_is_lost_beside_redis_py_and_rslock() {
    assert_eq!(lost_updates([RedisPy, Plain]).await, 0);
    assert_eq!(lost_updates([Rslock, Plain]).await, 0);
}
