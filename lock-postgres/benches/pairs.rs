//! Pairs of acquire and release by a `Locker` on its defaults, beside the two usual ways to lock in
//! PostgreSQL: advisory locks, and a row with an end, as in ShedLock. Those are prepared SQL on a
//! connection for each process, or on up to 16 for the tasks of one. All take turns on one server
//! that flushes its commits; each figure is a median. The server's processor time needs Linux.
//!
//! `cargo bench -p leasehold-postgres --bench pairs`
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a program for people")]

mod sessions;

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use leasehold::{LockKey, Locker, Runtime};
use leasehold_postgres::PostgresBackend;
use leasehold_test_servers::{PostgresServer, Relay};
use sessions::Sessions;
use tokio_postgres::{Client, NoTls, Statement};

const ROUNDS: usize = 7;
const ROUND: Duration = Duration::from_millis(500);

const ADVISORY: [&str; 2] =
    ["SELECT pg_advisory_lock(hashtext($1))", "SELECT pg_advisory_unlock(hashtext($1))"];
const ROW: [&str; 2] = [
    "INSERT INTO locks VALUES ($1, now() + '30s', now(), 'some-host') ON CONFLICT (name)
    DO UPDATE SET until = now() + '30s', since = now(), holder = 'some-host'
    WHERE locks.until <= now()",
    "UPDATE locks SET until = now() WHERE name = $1 AND holder = 'some-host'",
];

struct Load {
    name: &'static str,
    clients: usize,
    backends: usize,
    keys: usize,
    /// The latency that a relay adds to each round trip.
    round_trip: Option<Duration>,
    /// The least ratio to the row that is aimed at.
    target: f64,
}

const fn load(name: &'static str, clients: usize, backends: usize, target: f64) -> Load {
    Load { name, clients, backends, keys: clients, round_trip: None, target }
}

const LOADS: [Load; 7] = [
    load("1 task", 1, 1, 0.5),
    Load { round_trip: Some(Duration::from_millis(1)), ..load("1 task, 1 ms added", 1, 1, 0.5) },
    load("16 tasks, one backend", 16, 1, 0.8),
    load("64 tasks, one backend", 64, 1, 1.1),
    load("16 backends", 16, 16, 0.4),
    load("64 backends", 64, 64, 0.4),
    Load { keys: 1, ..load("16 backends, one key", 16, 16, 0.4) },
];

enum Subject {
    Leasehold(Locker),
    Sql(Client, [Statement; 2]),
}

impl Subject {
    async fn sql(url: &str, [take, free]: [&str; 2]) -> Arc<Self> {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
        tokio::spawn(connection);
        let statements = [client.prepare(take).await.unwrap(), client.prepare(free).await.unwrap()];
        Arc::new(Self::Sql(client, statements))
    }

    async fn pair(&self, key: &LockKey, runtime: &Runtime) {
        match self {
            Self::Leasehold(locker) => {
                locker.acquire(key).await.unwrap().release().await.unwrap();
            }
            Self::Sql(client, [take, free]) => {
                while client.execute(take, &[&key.as_str()]).await.unwrap() == 0 {
                    runtime.sleep(Duration::from_millis(1)).await;
                }
                client.execute(free, &[&key.as_str()]).await.unwrap();
            }
        }
    }
}

/// Pairs a second, and the processor time of the server's sessions for each pair.
async fn measure(subjects: &[Arc<Subject>], load: &Load, sessions: &Sessions) -> [f64; 2] {
    let runtime = Runtime::tokio();
    let (used, began) = (sessions.processor_time(), runtime.now());
    let clients = (0..load.clients).map(|client| {
        let (subject, runtime) = (Arc::clone(&subjects[client % subjects.len()]), runtime.clone());
        let key = LockKey::new(format!("key:{}", client % load.keys)).unwrap();
        tokio::spawn(async move {
            let mut pairs = 0_u32;
            while runtime.now() < began + ROUND {
                subject.pair(&key, &runtime).await;
                pairs += 1;
            }
            pairs
        })
    });
    let pairs: u32 = join_all(clients).await.into_iter().map(Result::unwrap).sum();
    let (pairs, took) = (f64::from(pairs), runtime.now().since(began));
    [pairs / took.as_secs_f64(), (sessions.processor_time() - used) / pairs]
}

#[tokio::main]
async fn main() {
    let server = PostgresServer::start_with(&["max_connections=300"]);
    server.sql(
        "CREATE TABLE locks (name text PRIMARY KEY, until timestamptz, since timestamptz, holder text)",
    );
    let relay = Relay::to_postgres(&server, "postgres");
    println!(
        "| Load | Pairs a second | ÷ advisory | ÷ row | Target ÷ row | Server's time ÷ row |\n\
         |---|---|---|---|---|---|"
    );
    for load in &LOADS {
        relay.delay(load.round_trip.unwrap_or_default() / 2);
        let url = load.round_trip.map_or(server.url(), |_| relay.url());
        let config = PostgresBackend::builder(&url).response_timeout(Duration::from_secs(30));
        let mut subjects = [Vec::new(), Vec::new(), Vec::new()];
        for client in 0..load.clients {
            if client < load.backends {
                let locker = Locker::new(config.clone().connect().await.unwrap());
                subjects[0].push(Arc::new(Subject::Leasehold(locker)));
            }
            if client < load.backends.max(16) {
                subjects[1].push(Subject::sql(&url, ADVISORY).await);
                subjects[2].push(Subject::sql(&url, ROW).await);
            }
        }
        let sessions = Sessions::of(&server);
        let mut rounds = [[[0.0; 2]; 3]; ROUNDS];
        for round in &mut rounds {
            for (subjects, figures) in subjects.iter().zip(round) {
                *figures = measure(subjects, load, &sessions).await;
            }
        }
        let median = |of: fn([[f64; 2]; 3]) -> f64| {
            let mut each = rounds.map(of);
            each.sort_by(f64::total_cmp);
            each[ROUNDS / 2]
        };
        println!(
            "| {} | {:.0} | {:.2} | {:.2} | {} | {:.1} |",
            load.name,
            median(|[ours, ..]| ours[0]),
            median(|[ours, advisory, _]| ours[0] / advisory[0]),
            median(|[ours, _, row]| ours[0] / row[0]),
            load.target,
            median(|[ours, _, row]| ours[1] / row[1]),
        );
    }
}
