//! A workload of many tasks on few keys, which checks mutual exclusion while a test injects faults.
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

/// The number of keys, which are named `room:0`, `room:1` and so on.
pub const KEYS: usize = 4;
const TASKS: usize = 12;
const TIMEOUT: Duration = Duration::from_secs(20);
/// Longer than a server blocks its clients during a failover that is aborted.
const TTL: Duration = Duration::from_secs(12);

/// The state that one key protects.
#[derive(Default)]
struct CriticalSection {
    holders: AtomicUsize,
    last_token: AtomicU64,
}

/// The workers' measurements, and their stop flag.
#[derive(Default)]
struct Stats {
    stop: AtomicBool,
    grants: AtomicUsize,
    max_wait_ms: AtomicU64,
}

/// Tasks on two backends that keep acquiring and releasing the keys until they are stopped.
pub struct ContentionWorkload {
    sections: Arc<[CriticalSection; KEYS]>,
    stats: Arc<Stats>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl ContentionWorkload {
    pub async fn start(config: RedisConfig) -> Self {
        let sections = Arc::<[CriticalSection; KEYS]>::default();
        let stats = Arc::<Stats>::default();

        let mut lockers = Vec::new();
        // During a failover, a server may not respond for up to 10 s on a busy machine.
        let config = config.response_timeout(TIMEOUT).connection_timeout(TIMEOUT);
        let locker_config = Config::builder().op_timeout(TIMEOUT).build().unwrap();
        for _ in 0..2 {
            let backend = config.clone().connect().await.unwrap();
            lockers.push(Locker::with_config(backend, locker_config.clone()));
        }

        let tasks = (0..TASKS).map(|task| {
            let locker = lockers[task % 2].clone();
            tokio::spawn(run_worker(locker, Arc::clone(&sections), Arc::clone(&stats), task % KEYS))
        });
        let tasks = tasks.collect();
        Self { sections, stats, tasks }
    }

    fn grants(&self) -> usize {
        self.stats.grants.load(SeqCst)
    }

    /// Waits for `count` more grants. The timeout applies to each hundred, since the throughput
    /// depends on the machine.
    pub async fn wait_for_grants(&self, count: usize) {
        let target = self.grants() + count;
        while self.grants() < target {
            let next = target.min(self.grants() + 100);
            eventually("more locks are granted", async || self.grants() >= next).await;
        }
    }

    /// Stops the workers, and returns the longest time that an acquire took.
    pub async fn stop(self) -> Duration {
        self.stats.stop.store(true, SeqCst);
        for task in self.tasks {
            task.await.unwrap();
        }

        assert!(
            self.sections.iter().all(|section| section.last_token.load(SeqCst) > 0),
            "every key was used"
        );
        Duration::from_millis(self.stats.max_wait_ms.load(SeqCst))
    }
}

async fn run_worker(
    locker: Locker,
    sections: Arc<[CriticalSection; KEYS]>,
    stats: Arc<Stats>,
    number: usize,
) {
    let section = &sections[number];
    let clock = runtime();

    while !stats.stop.load(SeqCst) {
        let started: Timestamp = clock.now();
        let request = locker.lock(format!("room:{number}")).ttl(TTL);
        let guard = request.wait(Duration::from_secs(30)).await.unwrap();
        let waited = u64::try_from(clock.now().since(started).as_millis()).unwrap();
        stats.max_wait_ms.fetch_max(waited, SeqCst);

        assert_eq!(section.holders.fetch_add(1, SeqCst), 0, "the key has two holders");
        let token = guard.token().get();
        assert!(section.last_token.swap(token, SeqCst) < token, "the token did not increase");
        tokio::task::yield_now().await;
        assert!(guard.is_valid(), "a lease was lost");
        section.holders.fetch_sub(1, SeqCst);

        stats.grants.fetch_add(1, SeqCst);
        guard.release().await.unwrap();
    }
}
