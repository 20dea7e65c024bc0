//! Runs a service on a quorum of five servers while two of them fail.
//!
//! ```sh
//! cargo run -p leasehold-redis --example five_servers
//! ```
//!
//! The example starts its own servers. It exits with status 1 if an update was lost.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a program for people")]

use std::{
    process::ExitCode,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use leasehold::{Locker, Result, Runtime, wrap::QuorumBackend};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::RedisServer;

const PROCESSES: usize = 6;
const PHASE: Duration = Duration::from_secs(4);

/// The protected resource: an account that is updated by a read-modify-write.
#[derive(Default)]
struct Account {
    balance: AtomicU64,
    deposits: AtomicU64,
    /// How long each process waited for the lock.
    waits: Mutex<Vec<Duration>>,
}

/// Starts a process of the service. It needs a majority of the servers, and connects to the others
/// later.
async fn start(urls: &[String]) -> Result<Locker> {
    let servers = urls.iter().cloned();
    let connectors = servers.map(|url| {
        move || {
            let url = url.clone();
            async move {
                let server = RedisBackend::connect(url).await?;
                let _warnings = server.preflight().await?.or_refuse()?;
                Ok(server)
            }
        }
    });
    Ok(Locker::new(QuorumBackend::connect(connectors).await?))
}

async fn deposit(locker: &Locker, account: &Account) -> Result<()> {
    let requested_at = locker.runtime().now();
    let request =
        locker.lock("account:7").ttl(Duration::from_secs(5)).wait(Duration::from_secs(30));
    let work = async |_lease| {
        account.waits.lock().unwrap().push(locker.runtime().now().since(requested_at));

        let balance = account.balance.load(Ordering::SeqCst);
        locker.runtime().sleep(Duration::from_millis(2)).await;
        account.balance.store(balance + 1, Ordering::SeqCst);
    };
    request.keep_alive().with(work).await?;

    account.deposits.fetch_add(1, Ordering::SeqCst);
    Ok(())
}

fn report(phase: &str, account: &Account) {
    let mut waits = std::mem::take(&mut *account.waits.lock().unwrap());
    waits.sort_unstable();
    let percentile =
        |percent: usize| waits.get(waits.len() * percent / 100).copied().unwrap_or_default();
    println!("| {phase} | {} | {:.1?} | {:.1?} |", waits.len(), percentile(50), percentile(99));
}

#[tokio::main]
async fn main() -> ExitCode {
    let mut servers: Vec<_> = (0..5).map(|_| RedisServer::start()).collect();
    let urls: Vec<_> = servers.iter().map(RedisServer::url).collect();
    let account = Arc::new(Account::default());

    let mut processes = Vec::new();
    for _ in 0..PROCESSES {
        let locker = start(&urls).await.unwrap();
        let account = Arc::clone(&account);
        processes.push(tokio::spawn(async move {
            loop {
                if let Err(error) = deposit(&locker, &account).await {
                    println!("failed: {error}");
                }
            }
        }));
    }

    let runtime = Runtime::tokio();
    println!(
        "| {PROCESSES} processes, one account | deposits | waited: median | 99 % |\n|---|---|---|---|"
    );
    runtime.sleep(PHASE).await;
    report("five servers", &account);

    servers[0].kill();
    servers[3].pause();
    runtime.sleep(PHASE).await;
    report("one killed, one standing still", &account);

    servers[0].start_again();
    servers[3].resume();
    runtime.sleep(PHASE).await;
    report("both are back", &account);

    processes.iter().for_each(tokio::task::JoinHandle::abort);
    futures::future::join_all(processes).await;

    let balance = account.balance.load(Ordering::SeqCst);
    let deposits = account.deposits.load(Ordering::SeqCst);
    // A deposit that was cancelled at the end may be in the balance, but not counted.
    let lost = deposits.saturating_sub(balance);
    println!("\n{deposits} deposits, {lost} lost");
    if lost == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
