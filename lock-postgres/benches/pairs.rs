//! Pairs of acquire and release a second, beside the two usual ways to lock in PostgreSQL: advisory
//! locks, and a row with an end, as in ShedLock. Those are prepared SQL with a connection for each
//! client. All take turns on one server that flushes its commits; each figure is a median.
//!
//! `cargo bench -p leasehold-postgres`
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a program for people")]

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use leasehold::{Acquire, AcquireRequest, LockBackend as _, LockKey, Runtime, Timestamp, Ttl};
use leasehold_postgres::PostgresBackend;
use leasehold_test_servers::PostgresServer;
use tokio_postgres::{Client, NoTls, Statement};

const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_millis(1200);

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
    listens: bool,
    /// The least ratio to the row that is aimed at.
    target: f64,
}

const fn load(name: &'static str, clients: usize, backends: usize, target: f64) -> Load {
    Load { name, clients, backends, keys: clients, listens: false, target }
}

const LOADS: [Load; 7] = [
    load("1 client", 1, 1, 0.5),
    load("16 tasks, one backend", 16, 1, 0.7),
    load("64 tasks, one backend", 64, 1, 1.0),
    load("16 backends", 16, 16, 0.4),
    load("64 backends", 64, 64, 0.4),
    Load { keys: 1, listens: true, ..load("16 backends, one key, listening", 16, 16, 0.4) },
    Load { keys: 1, ..load("16 backends, one key, polling", 16, 16, 0.2) },
];

enum Subject {
    Leasehold(PostgresBackend),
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
            Self::Leasehold(backend) => {
                let ttl = Ttl::new(Duration::from_secs(30)).unwrap();
                let request = AcquireRequest::new(key.clone(), runtime.lease_id(), ttl);
                let outcome = backend.acquire(&request, Timestamp::MAX).await.unwrap();
                assert!(matches!(outcome, Acquire::Granted(_)));
                backend.release(key, request.id()).await.unwrap();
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

async fn rate(subjects: &[Arc<Subject>], load: &Load) -> f64 {
    let runtime = Runtime::tokio();
    let began = runtime.now();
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
    f64::from(pairs) / runtime.now().since(began).as_secs_f64()
}

#[tokio::main]
async fn main() {
    let server = PostgresServer::start_with(&["max_connections=300"]);
    server.sql(
        "CREATE TABLE locks (name text PRIMARY KEY, until timestamptz, since timestamptz, holder text)",
    );
    let url = server.url();
    println!(
        "| Clients | Pairs a second | ÷ advisory | ÷ row | Target ÷ row |\n|---|---|---|---|---|"
    );
    for load in &LOADS {
        let config = PostgresBackend::builder(&url).response_timeout(Duration::from_secs(30));
        let config = if load.listens { config.listen(&url) } else { config };
        let mut subjects = [Vec::new(), Vec::new(), Vec::new()];
        for client in 0..load.clients {
            if client < load.backends {
                subjects[0]
                    .push(Arc::new(Subject::Leasehold(config.clone().connect().await.unwrap())));
            }
            subjects[1].push(Subject::sql(&url, ADVISORY).await);
            subjects[2].push(Subject::sql(&url, ROW).await);
        }
        let mut rates = [[0.0; ROUNDS]; 3];
        for round in 0..ROUNDS {
            for (subjects, rates) in subjects.iter().zip(&mut rates) {
                rates[round] = rate(subjects, load).await;
            }
        }
        let [ours, advisory, row] = rates.map(|mut rates| {
            rates.sort_by(f64::total_cmp);
            rates[ROUNDS / 2]
        });
        let Load { name, target, .. } = load;
        println!("| {name} | {ours:.0} | {:.2} | {:.2} | {target} |", ours / advisory, ours / row);
    }
}
