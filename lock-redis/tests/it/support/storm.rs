//! Many who want few keys, while something goes on with their servers.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold::{Config, Locker, Timestamp};
use leasehold_redis::RedisConfig;

use super::{eventually, runtime};

/// They are called `room:0` and so on.
pub const KEYS: usize = 4;
const TASKS: usize = 12;
const TIMEOUT: Duration = Duration::from_secs(20);
/// Longer than servers keep their clients waiting for a failover that fails.
const TTL: Duration = Duration::from_secs(12);

/// What one key protects.
#[derive(Default)]
struct Room {
    inside: AtomicUsize,
    newest: AtomicU64,
}

/// What was seen until it was stopped.
#[derive(Default)]
struct Seen {
    stop: AtomicBool,
    grants: AtomicUsize,
    /// The longest time that somebody waited, in ms.
    longest: AtomicU64,
}

/// Tasks of two processes that go in and out of the rooms until they are stopped.
pub struct Storm {
    rooms: Arc<[Room; KEYS]>,
    seen: Arc<Seen>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Storm {
    pub async fn begin(config: RedisConfig) -> Self {
        let (rooms, seen) = (Arc::<[Room; KEYS]>::default(), Arc::<Seen>::default());
        let mut lockers = Vec::new();
        // A server that hands over answers nobody, for up to ten seconds when the machine is busy.
        let config = config.response_timeout(TIMEOUT).connection_timeout(TIMEOUT);
        let patient = Config::builder().op_timeout(TIMEOUT).build().unwrap();
        for _ in 0..2 {
            let backend = config.clone().connect().await.unwrap();
            lockers.push(Locker::with_config(backend, patient.clone()));
        }
        let tasks = (0..TASKS).map(|task| {
            let locker = lockers[task % 2].clone();
            tokio::spawn(visit(locker, Arc::clone(&rooms), Arc::clone(&seen), task % KEYS))
        });
        let tasks = tasks.collect();
        Self { rooms, seen, tasks }
    }

    fn grants(&self) -> usize {
        self.seen.grants.load(SeqCst)
    }

    /// Waits for so many more grants. Each hundred has a time limit, since the rate depends on the
    /// machine.
    pub async fn goes_on(&self, more: usize) {
        let enough = self.grants() + more;
        while self.grants() < enough {
            let next = enough.min(self.grants() + 100);
            eventually("it goes on", async || self.grants() >= next).await;
        }
    }

    /// The longest wait.
    pub async fn end(self) -> Duration {
        self.seen.stop.store(true, SeqCst);
        for task in self.tasks {
            task.await.unwrap();
        }
        assert!(self.rooms.iter().all(|room| room.newest.load(SeqCst) > 0), "every key was used");
        Duration::from_millis(self.seen.longest.load(SeqCst))
    }
}

async fn visit(locker: Locker, rooms: Arc<[Room; KEYS]>, seen: Arc<Seen>, number: usize) {
    let (room, clock) = (&rooms[number], runtime());
    while !seen.stop.load(SeqCst) {
        let asked: Timestamp = clock.now();
        let request = locker.lock(format!("room:{number}")).ttl(TTL);
        let guard = request.wait(Duration::from_secs(30)).await.unwrap();
        let waited = u64::try_from(clock.now().since(asked).as_millis()).unwrap();
        seen.longest.fetch_max(waited, SeqCst);
        assert_eq!(room.inside.fetch_add(1, SeqCst), 0, "two hold one key");
        let token = guard.token().get();
        assert!(room.newest.swap(token, SeqCst) < token, "a token went back");
        tokio::task::yield_now().await;
        assert!(guard.is_valid(), "a lease was lost");
        room.inside.fetch_sub(1, SeqCst);
        seen.grants.fetch_add(1, SeqCst);
        guard.release().await.unwrap();
    }
}
