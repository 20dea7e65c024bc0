//! Measures the cost of renewing 100,000 leases in one process.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use leasehold::{Config, Guard, Locker};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::RedisServer;
use serde::{Deserialize, Serialize};

use crate::{
    Outcome,
    effort::Effort,
    measure,
    report::{Machine, Row, Table, Target},
};

/// The hidden first argument of a worker process.
pub(crate) const WORKER: &str = "keepalive-worker";

/// The number of leases, their TTL, and the duration of the measurement.
#[derive(Serialize, Deserialize)]
struct Parameters {
    leases: usize,
    ttl: Duration,
    duration: Duration,
}

/// CPU usage in percent of a core, memory in bytes per lease, and lost leases.
#[derive(Serialize, Deserialize)]
struct Cost {
    client: f64,
    server: f64,
    bytes: f64,
    lost: usize,
}

/// A generous timeout, so that background load does not fail the run.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn bench(machine: &Machine, effort: Effort, leases: Option<usize>) -> Outcome<Table> {
    let seconds = Duration::from_secs;
    let parameters = Parameters {
        leases: leases.unwrap_or_else(|| effort.pick(100_000, 2_000)).max(1),
        ttl: effort.pick(seconds(30), seconds(3)),
        duration: effort.pick(seconds(10), seconds(2)),
    };
    let cost = measure::run_in_new_process(&[WORKER, &serde_json::to_string(&parameters)?])?;
    let Cost { client, server, bytes, lost } = serde_json::from_str(&cost)?;
    let name = format!("{} leases, TTL {:?}", parameters.leases, parameters.ttl);
    let row = Row::new(name, [lost as f64, bytes, client, server]).targets([Target::AtMost(0.0)]);
    let columns = ["lost", "bytes per lease", "client, % of a core", "server, % of a core"];
    Ok(Table::new("Renewal overhead", machine, columns, vec![row]))
}

/// The worker's entry point. It takes [`Parameters`] and prints a [`Cost`], both as JSON.
pub(crate) fn work(arguments: &[String]) -> Outcome<()> {
    let [parameters] = arguments else {
        return Err("a worker takes its setting".into());
    };
    let cost = measure::runtime()?.block_on(hold(&serde_json::from_str(parameters)?))?;
    println!("{}", serde_json::to_string(&cost)?);
    Ok(())
}

async fn hold(parameters: &Parameters) -> Outcome<Cost> {
    let server = RedisServer::start();
    let backend = RedisBackend::builder(server.url()).response_timeout(TIMEOUT).connect().await?;
    // A short TTL limits the timeout.
    let timeout = TIMEOUT.min(parameters.ttl / 3);
    let config = Config::builder().ttl(parameters.ttl).op_timeout(timeout);
    let config = config.keep_alive(true).build()?;
    let locker = Locker::with_config(backend, config);
    let before = resident_bytes()?;
    let acquiring = (0..parameters.leases).map(|n| locker.lock(format!("kept:{n}")).acquire());
    let guards: Vec<leasehold::Result<Guard>> =
        stream::iter(acquiring).buffer_unordered(256).collect().await;
    let guards = guards.into_iter().collect::<Result<Vec<_>, _>>()?;
    let bytes = resident_bytes()?.saturating_sub(before) as f64 / parameters.leases as f64;
    // By then, every lease's first renewal has begun.
    tokio::time::sleep(parameters.ttl / 3).await;
    let (client, server) = cpu_usage(parameters, &server).await?;
    let lost = guards.iter().filter(|guard| !guard.is_valid()).count();
    Ok(Cost { client, server, bytes, lost })
}

/// The CPU usage of this process and of the server, in percent of a core.
async fn cpu_usage(parameters: &Parameters, server: &RedisServer) -> Outcome<(f64, f64)> {
    let (client, redis) = (cpu_seconds("self")?, cpu_seconds(&server.pid())?);
    tokio::time::sleep(parameters.duration).await;
    let duration = parameters.duration.as_secs_f64();
    let client = cpu_seconds("self")? - client;
    let redis = cpu_seconds(&server.pid())? - redis;
    Ok((client / duration * 100.0, redis / duration * 100.0))
}

fn resident_bytes() -> Outcome<u64> {
    let pages = std::fs::read_to_string("/proc/self/statm")?;
    let resident = pages.split_whitespace().nth(1).ok_or("no resident size in statm")?;
    Ok(resident.parse::<u64>()? * rustix::param::page_size() as u64)
}

/// User and system time of a process so far.
fn cpu_seconds(process: &str) -> Outcome<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    let after_name = stat.rsplit(") ").next().ok_or("no name in stat")?;
    let ticks = after_name.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
    let ticks = ticks.sum::<Result<u64, _>>()?;
    Ok(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}
