//! A hundred thousand leases kept alive by one process, and by a task for each.

use std::time::Duration;

use futures::{StreamExt as _, future::BoxFuture, stream};
use leasehold::{AcquireRequest, Config, Guard, LockBackend as _, LockKey, Locker, Ttl};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::RedisServer;
use serde::{Deserialize, Serialize};

use crate::{
    Outcome,
    effort::Effort,
    measure,
    report::{Report, Target},
};

/// The hidden first argument of a process that keeps leases.
pub(crate) const WORKER: &str = "keepalive-worker";

/// How many leases, for how long each, and for how long they are watched: three renewals of each.
#[derive(Serialize, Deserialize)]
struct Setting {
    leases: usize,
    ttl: Duration,
    watched: Duration,
}

/// What keeping alive took: shares of a core in percent, and bytes a lease.
#[derive(Serialize, Deserialize)]
struct Cost {
    client: f64,
    server: f64,
    bytes: f64,
    lost: usize,
}

/// A machine that does other things too answers late; that is not what is measured.
const PATIENCE: Duration = Duration::from_secs(5);

pub(crate) fn bench(report: &mut Report, effort: Effort, leases: Option<usize>) -> Outcome<()> {
    let seconds = Duration::from_secs;
    let setting = Setting {
        leases: leases.unwrap_or_else(|| effort.pick(100_000, 2_000)).max(1),
        ttl: effort.pick(seconds(30), seconds(3)),
        watched: effort.pick(seconds(10), seconds(2)),
    };
    let (ours, theirs) = (measured("watched", &setting)?, measured("tasks", &setting)?);
    // They differ by less than a heap does from one process to the next.
    let (bare, kept) = (typical_bytes("held", &setting)?, typical_bytes("kept", &setting)?);
    let row = |what: &str| format!("keepalive/{} leases/{what}", setting.leases);
    report.judged(row("lost"), ours.lost as f64, "leases", Target::AtMost(0.0));
    let ratio = ours.client / theirs.client;
    report.judged(row("CPU over a task per lease"), ratio, "ratio", Target::AtMost(0.35));
    // What a guard takes that is not kept alive is no cost of keeping alive.
    let keeping = (kept - bare).max(0.0);
    let (name, target) = (row("memory over a task per lease"), Target::AtMost(0.125));
    if theirs.bytes > 0.0 {
        report.judged(name, keeping / theirs.bytes, "ratio", target);
    } else {
        report.absent_judged(name, target, "too few leases to see");
    }
    for (who, cost) in [("ours", &ours), ("a task per lease", &theirs)] {
        report.shown(row(&format!("client CPU, {who}")), cost.client, "% of core");
        report.shown(row(&format!("server CPU, {who}")), cost.server, "% of core");
    }
    report.shown(row("memory to keep alive, ours"), keeping, "B a lease");
    report.shown(row("memory, a task per lease"), theirs.bytes, "B a lease");
    report.shown(row("memory, guard and key included"), kept, "B a lease");
    Ok(())
}

fn measured(what: &str, setting: &Setting) -> Outcome<Cost> {
    let cost = measure::alone(&[WORKER, what, &serde_json::to_string(setting)?])?;
    Ok(serde_json::from_str(&cost)?)
}

/// The median of a few processes.
fn typical_bytes(what: &str, setting: &Setting) -> Outcome<f64> {
    let mut bytes = Vec::new();
    for _ in 0..5 {
        bytes.push(measured(what, setting)?.bytes);
    }
    bytes.sort_unstable_by(f64::total_cmp);
    Ok(bytes[2])
}

/// The work of the process: `held|kept|watched|tasks SETTING`; prints what it took.
pub(crate) fn work(arguments: &[String]) -> Outcome<()> {
    let [what, setting] = arguments else {
        return Err("held|kept|watched|tasks SETTING".into());
    };
    let setting = serde_json::from_str(setting)?;
    let cost = measure::runtime()?.block_on(async {
        match what.as_str() {
            "tasks" => tasks(&setting).await,
            what => hold(&setting, what != "held", what == "watched").await,
        }
    })?;
    println!("{}", serde_json::to_string(&cost)?);
    Ok(())
}

async fn backend(server: &RedisServer) -> Outcome<RedisBackend> {
    Ok(RedisBackend::builder(server.url()).response_timeout(PATIENCE).connect().await?)
}

/// Leases of one locker, kept alive or not, and watched for a while or only counted.
async fn hold(setting: &Setting, keep_alive: bool, watched: bool) -> Outcome<Cost> {
    let server = RedisServer::start();
    let backend = backend(&server).await?;
    // Of a short ttl, as much as it allows.
    let patience = PATIENCE.min(setting.ttl / 3);
    let config = Config::builder().ttl(setting.ttl).op_timeout(patience);
    let config = config.keep_alive(keep_alive).build()?;
    let locker = Locker::with_config(backend, config);
    let before = resident_bytes()?;
    let acquiring = (0..setting.leases).map(|n| locker.lock(format!("kept:{n}")).acquire());
    let guards: Vec<leasehold::Result<Guard>> =
        stream::iter(acquiring).buffer_unordered(256).collect().await;
    let guards = guards.into_iter().collect::<Result<Vec<_>, _>>()?;
    let bytes = resident_bytes()?.saturating_sub(before) as f64 / setting.leases as f64;
    if !watched {
        return Ok(Cost { client: 0.0, server: 0.0, bytes, lost: 0 });
    }
    // The first renewals of all have begun by then.
    tokio::time::sleep(setting.ttl / 3).await;
    let (client, server) = watch(setting, &server).await?;
    let lost = guards.iter().filter(|guard| !guard.is_valid()).count();
    Ok(Cost { client, server, bytes, lost })
}

/// Each lease has a task that sleeps for a third of the ttl and extends it, as is commonly done.
async fn tasks(setting: &Setting) -> Outcome<Cost> {
    let server = RedisServer::start();
    let backend = backend(&server).await?;
    let ttl = Ttl::new(setting.ttl)?;
    let runtime = backend.runtime().clone();
    let acquiring = (0..setting.leases).map(|n| {
        let (backend, id) = (backend.clone(), runtime.lease_id());
        let acquired: BoxFuture<'static, Outcome<_>> = Box::pin(async move {
            let request = AcquireRequest::new(LockKey::new(format!("task:{n}"))?, id, ttl);
            backend.try_acquire(&request).await?;
            Ok((request.key().clone(), id))
        });
        acquired
    });
    let leases: Vec<_> = stream::iter(acquiring).buffer_unordered(256).collect().await;
    let leases = leases.into_iter().collect::<Outcome<Vec<_>>>()?;
    let before = resident_bytes()?;
    let renewing: Vec<_> = leases
        .into_iter()
        .map(|(key, id)| {
            let backend = backend.clone();
            // Spread, as leases that were not taken all at once are.
            let mut pause = setting.ttl.mul_f64(runtime.entropy().unit() / 3.0);
            let period = setting.ttl / 3;
            tokio::spawn(async move {
                loop {
                    tokio::time::sleep(pause).await;
                    let _lost_or_failed = backend.extend(&key, id, ttl).await;
                    pause = period;
                }
            })
        })
        .collect();
    tokio::time::sleep(setting.ttl / 3).await;
    let bytes = resident_bytes()?.saturating_sub(before) as f64 / setting.leases as f64;
    let (client, server) = watch(setting, &server).await?;
    renewing.into_iter().for_each(|task| task.abort());
    Ok(Cost { client, server, bytes, lost: 0 })
}

/// The shares of a core that this process and the server use.
async fn watch(setting: &Setting, server: &RedisServer) -> Outcome<(f64, f64)> {
    let (client, redis) = (cpu_seconds("self")?, cpu_seconds(&server.pid())?);
    tokio::time::sleep(setting.watched).await;
    let watched = setting.watched.as_secs_f64();
    let client = cpu_seconds("self")? - client;
    let redis = cpu_seconds(&server.pid())? - redis;
    Ok((client / watched * 100.0, redis / watched * 100.0))
}

pub(crate) fn resident_bytes() -> Outcome<u64> {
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
