//! What many holders of one key, and many renewed leases, cost a server that flushes its commits.
//!
//! `cargo bench -p leasehold-postgres --bench limits`
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a program for people")]

mod sessions;

use std::time::Duration;

use futures::future::try_join_all;
use leasehold::Locker;
use leasehold_postgres::PostgresBackend;
use leasehold_test_servers::{PostgresServer, Relay};
use sessions::Sessions;

/// A new server, and a locker with the default settings behind a relay.
struct Setup {
    locker: Locker,
    sessions: Sessions,
    relay: Relay,
    _server: PostgresServer,
}

impl Setup {
    async fn new() -> Self {
        let server = PostgresServer::start();
        let relay = Relay::to_postgres(&server, "postgres");
        let backend = PostgresBackend::connect(relay.url()).await;
        let locker = Locker::new(backend.unwrap());
        Self { locker, sessions: Sessions::of(&server), relay, _server: server }
    }
}

async fn fill_semaphore(holders: u32) {
    let setup = Setup::new().await;
    let pool = setup.locker.semaphore("pool", holders);
    let before = setup.sessions.processor_time();
    let mut permits = Vec::new();
    for _ in 0..holders {
        permits.push(pool.acquire().await.unwrap());
    }
    let seconds = (setup.sessions.processor_time() - before) / 1e6;
    println!("a semaphore of {holders} holders: {seconds:.2} s of the server's time");
}

/// Keeps the leases for two ttls, while each round trip takes `delay` longer.
async fn keep_leases(thousands: usize, delay: Duration) {
    let Setup { locker, sessions, relay, .. } = &Setup::new().await;
    let mut guards = Vec::new();
    for thousand in 0..thousands {
        let lock = |number| locker.lock(format!("{thousand}:{number}")).keep_alive().acquire();
        guards.extend(try_join_all((0..1_000).map(lock)).await.unwrap());
    }
    relay.delay(delay / 2);
    let before = sessions.processor_time();
    locker.runtime().sleep(Duration::from_secs(60)).await;
    let seconds = (sessions.processor_time() - before) / 1e6;
    let lost = guards.iter().filter(|guard| !guard.is_valid()).count();
    println!(
        "{} leases for a minute, answers {delay:?} late: {lost} lost, {seconds:.1} s of the \
         server's time",
        guards.len()
    );
}

#[tokio::main]
async fn main() {
    fill_semaphore(200).await;
    fill_semaphore(2_000).await;
    keep_leases(50, Duration::from_millis(30)).await;
}
