//! One key, many waiters in two processes: how fast, how fair, at how many commands.

mod pubsub;
mod worker;

use std::{ops::Range, process::Stdio};

use futures::future::try_join3;
use leasehold::async_trait;
use leasehold_test_servers::RedisServer;
use serde::{Deserialize, Serialize};
use tokio::process::Command;

pub(crate) use self::worker::work;
use crate::{
    Outcome, measure,
    report::{Machine, Row, Table, Target},
};

/// The hidden first argument of a worker process.
pub(crate) const WORKER: &str = "handoff-worker";

const LEASEHOLD: &str = "Leasehold";
const PUBSUB: &str = "bare with pub/sub";
#[cfg(feature = "peers")]
const RSLOCK: &str = "rslock";

/// A design, and how many wait.
const RUNS: &[(&str, usize)] = &[
    (LEASEHOLD, 2),
    (LEASEHOLD, 32),
    (LEASEHOLD, 500),
    (PUBSUB, 32),
    #[cfg(feature = "peers")]
    (RSLOCK, 32),
];
const RUN_NS: u64 = 3_000_000_000;
/// What is left out at the beginning (everybody's first request, subscriptions) and at the end.
const EDGE_NS: u64 = 500_000_000;

/// Waits for a key, and gives it back at once.
#[async_trait]
pub(crate) trait Turns: Send + Sync {
    /// Returns when it was granted, by [`measure::now_ns`].
    async fn turn(&self, key: &str) -> Outcome<u64>;
}

/// One acquisition, in ns of the machine's clock.
#[derive(Serialize, Deserialize)]
struct Turn {
    asked: u64,
    granted: u64,
}

pub(crate) async fn bench(machine: &Machine) -> Outcome<Table> {
    let mut rows = Vec::new();
    for &(design, waiters) in RUNS {
        let row = run(design, waiters).await?;
        let targets = [Target::AtMost(2.05), Target::AtLeast(0.99)];
        rows.push(if design == LEASEHOLD { row.targets(targets) } else { row });
    }
    let columns = ["commands a grant", "fairness", "grants a second", "longest wait, ms"];
    Ok(Table::new("One contended key", machine, columns, rows))
}

async fn run(design: &str, waiters: usize) -> Outcome<Row> {
    let server = RedisServer::start();
    let url = server.tcp_url();
    // A new server's quarantine would keep the workers from starting in time.
    drop(leasehold_redis::RedisBackend::connect(url.as_str()).await?);
    let start = measure::now_ns() + 700_000_000;
    let steady = start + EDGE_NS..start + RUN_NS - EDGE_NS;
    let half = || run_worker(&url, design, waiters / 2, start);
    let (mut turns, others, commands) =
        try_join3(half(), half(), commands(&server, design, &steady)).await?;
    turns.extend(others);

    let granted = |turns: &Vec<Turn>| {
        turns.iter().filter(|turn| steady.contains(&turn.granted)).count() as u64
    };
    let shares: Vec<u64> = turns.iter().map(granted).collect();
    let grants = shares.iter().sum::<u64>() as f64;
    let waits = turns.iter().flatten().filter(|turn| turn.granted >= steady.start);
    let longest = waits.map(|turn| turn.granted - turn.asked).max().unwrap_or_default();
    let figures = [
        commands as f64 / grants,
        measure::jain(&shares),
        grants / (steady.end - steady.start) as f64 * 1e9,
        longest as f64 / 1e6,
    ];
    Ok(Row::new(format!("{design}, {waiters} waiters"), figures))
}

/// How many commands the clients send between two instants.
async fn commands(server: &RedisServer, design: &str, between: &Range<u64>) -> Outcome<u64> {
    // The server also counts what scripts call. Those of Leasehold call SET; the others' don't.
    let sets = || if design == LEASEHOLD { 0 } else { server.calls("set") };
    let sent = || server.calls("evalsha") + server.calls("eval") + sets();
    measure::sleep_until(between.start).await;
    let before = sent();
    measure::sleep_until(between.end).await;
    Ok(sent() - before)
}

/// The turns of each waiter of a process.
async fn run_worker(
    url: &str,
    design: &str,
    waiters: usize,
    start: u64,
) -> Outcome<Vec<Vec<Turn>>> {
    let child = Command::new(std::env::current_exe()?)
        .args([WORKER, url, design, &waiters.to_string(), &start.to_string()])
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    Ok(serde_json::from_slice(&child.wait_with_output().await?.stdout)?)
}
