//! What an operation on Redis costs the client and the server.
//!
//! One thread sends the operations of a turn together, and waits for all of them. So they form the
//! same groups in every run, however busy the machine is.

use std::{
    os::unix::net::UnixStream,
    process::Stdio,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use futures::future::try_join_all;
use leasehold::{
    AcquireRequest, Config, ExtendRequest, Extension, Guard, LockBackend as _, LockKey, Locker,
    Runtime, Ttl,
};
use leasehold_redis::{RedisBackend, RedisConfig};
use leasehold_test_servers::{RedisServer, server::binary};

use super::valgrind::{self, Count, per_turn};
use crate::{
    Outcome,
    bare::Bare,
    measure::{self, TIMEOUT},
};

const KEYS_PER_TASK: u64 = 16;

/// What is done in a turn, on each of several keys.
#[derive(Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) enum Work {
    BarePair,
    /// On the default runtime, whose thread may send a part of a turn early.
    Pair,
    /// On the caller's executor.
    PairInGroups,
    Renewal,
}

/// The client's count for one operation, of so many at once.
pub(super) fn of_client(count: Count, work: Work, at_once: u64) -> Outcome<f64> {
    let turn = per_turn(3_200 / at_once, |turns| {
        let server = RedisServer::start();
        count.of_worker(&[&server.url(), &serde_json::to_string(&(work, at_once, turns))?])
    })?;
    Ok(turn / at_once as f64)
}

/// The server's instructions for one operation, of so many at once.
pub(super) fn of_server(work: Work, at_once: u64) -> Outcome<f64> {
    let turns = if at_once == 1 { 1_600 } else { 6_400 / at_once };
    let turn = per_turn(turns, |turns| served(|url| run(url, work, at_once, turns)))?;
    Ok(turn / at_once as f64)
}

pub(super) fn run(url: &str, work: Work, at_once: u64, turns: u64) -> Outcome<()> {
    let keys = |turn| (0..at_once).map(|task| format!("order:{task}:{turn}")).collect::<Vec<_>>();
    let keys: Vec<_> = (0..KEYS_PER_TASK).map(keys).collect();
    let turns = keys.iter().cycle().take(turns.try_into()?);
    measure::one_thread()?.block_on(async {
        match work {
            Work::BarePair => bare_pairs(url, turns).await,
            Work::Pair => pairs(patient(url), turns).await,
            Work::PairInGroups => pairs(patient(url).runtime(Runtime::tokio()), turns).await,
            Work::Renewal => renewals(url, &keys[0], turns.count()).await,
        }
    })
}

async fn bare_pairs(url: &str, turns: impl Iterator<Item = &Vec<String>>) -> Outcome<()> {
    let bare = Bare::connect(url).await?;
    for keys in turns {
        let ids = try_join_all(keys.iter().map(|key| bare.take(key))).await?;
        let ids = ids.into_iter().collect::<Option<Vec<_>>>().ok_or("a key was not free")?;
        try_join_all(keys.iter().zip(&ids).map(|(key, id)| bare.release(key, id))).await?;
    }
    Ok(())
}

fn patient(url: &str) -> RedisConfig {
    RedisBackend::builder(url).response_timeout(TIMEOUT).connection_timeout(TIMEOUT)
}

async fn pairs(config: RedisConfig, turns: impl Iterator<Item = &Vec<String>>) -> Outcome<()> {
    let patient = Config::builder().op_timeout(Duration::from_secs(20)).build()?;
    let locker = Locker::with_config(config.connect().await?, patient);
    for keys in turns {
        let guards = try_join_all(keys.iter().map(|key| locker.acquire(key))).await?;
        try_join_all(guards.into_iter().map(Guard::finish)).await?;
    }
    Ok(())
}

/// In batches, as a locker's keep-alive sends them.
async fn renewals(url: &str, keys: &[String], turns: usize) -> Outcome<()> {
    let (backend, ttl) = (patient(url).connect().await?, Ttl::new(crate::bare::TTL)?);
    let (runtime, mut leases) = (backend.runtime(), Vec::new());
    for key in keys {
        let (key, id) = (LockKey::new(key)?, runtime.lease_id());
        backend
            .acquire(&AcquireRequest::new(key.clone(), id, ttl), runtime.now() + TIMEOUT)
            .await?;
        leases.push(ExtendRequest { key, id, ttl });
    }
    let batch = backend.batch().ok_or("the backend has no batches")?;
    for _ in 0..turns {
        for answer in batch.extend_many(&leases, runtime.now() + TIMEOUT).await {
            if answer? != Extension::Extended {
                return Err("a lease was lost".into());
            }
        }
    }
    Ok(())
}

/// The instructions of a server that serves this client.
fn served(client: impl FnOnce(&str) -> Outcome<()>) -> Outcome<f64> {
    // An address of its own: a backend of an earlier run may still try to reconnect. It would take
    // this server for its restarted one, and close it for the processes that it remembers.
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let name = format!("lh-counted-{}-{}", std::process::id(), NUMBER.fetch_add(1, Relaxed));
    let socket = std::env::temp_dir().join(name);
    let mut server = Count::Instructions
        .command()
        .arg(binary())
        // What it does by the clock would count as a part of the operations.
        .args(["--hz", "1", "--dynamic-hz", "no"])
        .args(["--port", "0", "--save", "", "--unixsocket"])
        .arg(&socket)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| valgrind::missing(&error))?;
    // Its socket is there before it listens.
    while UnixStream::connect(&socket).is_err() && server.try_wait()?.is_none() {
        std::thread::sleep(Duration::from_millis(20));
    }
    let url = format!("redis+unix://{}", socket.display());
    let served = client(&url).and_then(|()| {
        let mut connection = redis::Client::open(url)?.get_connection()?;
        // It ends without an answer.
        let _ended = redis::cmd("SHUTDOWN").arg("NOSAVE").exec(&mut connection);
        Ok(())
    });
    if served.is_err() {
        server.kill()?;
    }
    let output = server.wait_with_output()?;
    served.and_then(|()| Count::Instructions.read(&output))
}
