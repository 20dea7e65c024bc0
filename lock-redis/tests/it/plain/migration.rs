//! Services that move from another library to Leasehold one by one lose no update, if no step is
//! left out.

use std::{process::Command, sync::Arc, time::Duration};

use futures::future::join_all;
use leasehold::{Config, LockBackend, Locker, wrap::QuorumBackend};
use rslock::LockManager;

use super::{ForeignClient, connect};
use crate::support::{RedisServer, resp::Client, without_recovery};

/// How a version of a service locks the stock.
#[derive(Clone, Copy, Debug)]
enum Version {
    Careless,
    OtherLibrary,
    Plain,
    /// These two themselves.
    RedisPy,
    Rslock,
    /// The plain key, then the own record.
    Both,
    /// The same by one locker.
    Together,
    OwnRecord,
}

use Version::{Both, Careless, OtherLibrary, OwnRecord, Plain, RedisPy, Rslock, Together};

const TIMES: u64 = 500;
/// On a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Reads the stock and writes one more: if two do so at once, one is lost.
fn add_one(client: &mut Client) {
    let stock = client.call(&["GET", "stock"]).unwrap().text().parse().unwrap_or(0_u64);
    client.call(&["SET", "stock", &(stock + 1).to_string()]).unwrap();
}

async fn serve(server: Arc<RedisServer>, version: Version) {
    let (mut client, mut other) = (server.client(), ForeignClient::new(&server));
    let mut rslock = LockManager::new(vec![server.url()]);
    rslock.set_retry(u32::MAX, Duration::from_millis(1));
    let patient = Config::builder().op_timeout(TIMEOUT / 6).wait(TIMEOUT).build().unwrap();
    let plain = Locker::with_config(connect(&server).await, patient.clone());
    let record = without_recovery(&server).connect().await.unwrap();
    let kinds: [Arc<dyn LockBackend>; 2] =
        [Arc::new(connect(&server).await), Arc::new(record.clone())];
    let together = Locker::with_config(QuorumBackend::all(kinds).unwrap(), patient.clone());
    let own = Locker::with_config(record, patient);
    for _ in 0..TIMES {
        // The bare commands block their thread, on which connections of others may wait.
        tokio::task::yield_now().await;
        match version {
            Careless => add_one(&mut client),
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
            Together => {
                let guard = together.acquire("lock:stock").await.unwrap();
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

/// Adds as often by redis-py's lock, in a process of its own.
const REDIS_PY: &str = "import redis, sys
client = redis.Redis.from_url(sys.argv[1])
for _ in range(int(sys.argv[2])):
    with client.lock('lock:stock', timeout=30, sleep=0.001):
        client.set('stock', int(client.get('stock') or 0) + 1)
";

async fn run_redis_py(server: &RedisServer) {
    let python = std::env::var_os("LEASEHOLD_PYTHON").unwrap_or_else(|| "python3".into());
    let mut command = Command::new(python);
    command.args(["-c", REDIS_PY, &server.url().replace("redis+", ""), &TIMES.to_string()]);
    let ended = tokio::task::spawn_blocking(move || command.status()).await.unwrap();
    assert!(ended.unwrap().success(), "is redis-py installed?");
}

/// Two of each version add to the stock side by side; how many updates were lost.
async fn lost(versions: [Version; 2]) -> u64 {
    let server = Arc::new(RedisServer::start_with(&["--notify-keyspace-events", "Kgx"]));
    let services = versions.into_iter().chain(versions);
    let services = services.map(|version| tokio::spawn(serve(Arc::clone(&server), version)));
    for served in join_all(services).await {
        served.unwrap();
    }
    let stock: u64 = server.command(&["GET", "stock"]).text().parse().unwrap();
    4 * TIMES - stock
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_update_is_lost_beside_another_library() {
    assert!(lost([Careless, Careless]).await > 0, "the test would see nothing");
    assert_eq!(lost([OtherLibrary, Plain]).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_update_is_lost_on_the_way_from_another_library_to_own_records() {
    assert_eq!(lost([OtherLibrary, Both]).await, 0);
    assert_eq!(lost([Both, OwnRecord]).await, 0);
    assert_eq!(lost([OtherLibrary, Together]).await, 0);
    assert_eq!(lost([Together, OwnRecord]).await, 0);
}

/// What happens to those who leave the middle step out.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn another_library_and_own_records_side_by_side_lose_updates() {
    assert!(lost([OtherLibrary, OwnRecord]).await > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs redis-py: `./test libraries` installs it"]
async fn no_update_is_lost_beside_the_other_libraries_themselves() {
    assert_eq!(lost([RedisPy, Plain]).await, 0);
    assert_eq!(lost([Rslock, Plain]).await, 0);
}
