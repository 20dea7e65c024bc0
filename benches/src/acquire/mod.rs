//! Uncontended: one acquire and one release, on keys that nobody else wants.

mod cpu;
mod crowd;
mod headline;
mod latency;
mod pooled;
mod rate;
mod trips;

use std::sync::Arc;

use leasehold::Locker;
use leasehold_redis::RedisBackend;
use leasehold_test_servers::RedisServer;

pub(crate) use self::headline::headline;
use self::rate::{Keys, Rates, interleaved};
use crate::{
    Outcome,
    effort::Effort,
    peers,
    report::{Report, Target},
    subject::{Bare, Connection, Pairs},
};

/// How many tasks take locks at once, and the target for a locker over the bare commands.
const TASKS: [(usize, f64); 4] = [(1, 0.75), (16, 1.0), (64, 1.1), (256, 0.9)];

/// The backend alone, and as users have it.
const BACKEND: &str = "leasehold";
const LOCKER: &str = "leasehold, through a locker";
const RAW: &str = "raw";
const FENCED: &str = "raw with a fence";

pub(crate) async fn bench(report: &mut Report, effort: Effort) -> Outcome<()> {
    let server = RedisServer::start();
    let url = server.tcp_url();
    trips::bench(report, &url, effort).await?;
    latency::bench(report, &url, effort).await?;
    crowd::bench(report, &url, effort).await?;
    pooled::bench(report, &url, effort).await?;
    connections(report, &url, effort).await?;
    others(report, &url, &peers::ALL[..1], 16, effort).await?;
    others(report, &url, peers::ALL, 64, effort).await?;
    others(report, &url, &peers::ALL[..1], 256, effort).await?;
    cpu::bench(report, &url, effort).await?;
    // Last, since the records of fresh keys expire during whatever follows.
    rates(report, &url, effort).await
}

/// Ours with its default settings, and the bare commands over one connection.
async fn subjects(url: &str) -> Outcome<Vec<(String, Arc<dyn Pairs>)>> {
    let connection = Connection::open(url).await?;
    Ok(vec![
        (RAW.into(), Arc::new(Bare::raw(connection.clone()))),
        (FENCED.into(), Arc::new(Bare::fenced(connection))),
        (BACKEND.into(), Arc::new(RedisBackend::connect(url).await?)),
        (LOCKER.into(), Arc::new(Locker::new(RedisBackend::connect(url).await?))),
    ])
}

/// The name of the row that compares a locker with the bare commands.
fn over_raw(tasks: usize, keys: Keys) -> String {
    format!("acquire/{tasks} tasks, {keys} keys/pairs a second, {LOCKER} over {RAW}")
}

async fn rates(report: &mut Report, url: &str, effort: Effort) -> Outcome<()> {
    let all = subjects(url).await?;
    // These two suffice for fresh keys, which fill the server.
    let two: Vec<_> =
        all.iter().filter(|(name, _)| name == RAW || name == LOCKER).cloned().collect();
    for (keys, subjects) in [(Keys::Reused, &all), (Keys::Fresh, &two)] {
        for (tasks, target) in TASKS {
            let rates = interleaved(subjects, &mut [], tasks, keys, effort).await?;
            let ratio = rates.ratio(LOCKER, RAW);
            report.judged(over_raw(tasks, keys), ratio, "ratio", Target::AtLeast(target));
            shown(report, &rates, &format!("acquire/{tasks} tasks, {keys} keys"));
        }
    }
    Ok(())
}

fn shown(report: &mut Report, rates: &Rates, prefix: &str) {
    for (name, rate) in rates.medians() {
        report.shown(format!("{prefix}/{name}"), rate.round(), "pairs/s");
    }
}

/// More connections isolate keys from each other, and make groups smaller.
async fn connections(report: &mut Report, url: &str, effort: Effort) -> Outcome<()> {
    let mut subjects: Vec<(String, Arc<dyn Pairs>)> = Vec::new();
    for lanes in [1, 2, 4] {
        let backend = RedisBackend::builder(url).lanes(lanes).connect().await?;
        subjects.push((lanes.to_string(), Arc::new(Locker::new(backend))));
    }
    let rates = interleaved(&subjects, &mut [], 64, Keys::Reused, effort).await?;
    for lanes in ["2", "4"] {
        let name = format!("acquire/64 tasks/{lanes} connections over 1");
        report.shown(name, rates.ratio(lanes, "1"), "ratio");
    }
    Ok(())
}

/// How many times as many pairs as other libraries.
async fn others(
    report: &mut Report,
    url: &str,
    peers: &[peers::Peer],
    tasks: usize,
    effort: Effort,
) -> Outcome<()> {
    let locker = Locker::new(RedisBackend::connect(url).await?);
    let mut here: Vec<(String, Arc<dyn Pairs>)> = vec![(LOCKER.into(), Arc::new(locker))];
    let (mut programs, mut absent) = (Vec::new(), Vec::new());
    for peer in peers {
        match peer.start(url, tasks).await {
            Ok(peers::Started::Here(pairs)) => here.push((peer.name.into(), pairs)),
            Ok(peers::Started::Program(program)) => programs.push((peer.name.into(), *program)),
            Err(error) => absent.push((peer, error.to_string())),
        }
    }
    let rates = interleaved(&here, &mut programs, tasks, Keys::Reused, effort).await?;
    let name =
        |peer: &peers::Peer| format!("acquire/{tasks} tasks/pairs a second over {}", peer.name);
    for peer in peers {
        match absent.iter().find(|(of, _)| of.name == peer.name) {
            Some((_, why)) => report.absent_judged(name(peer), Target::AtLeast(peer.times), why),
            None => {
                let ratio = rates.ratio(LOCKER, peer.name);
                report.judged(name(peer), ratio, "ratio", Target::AtLeast(peer.times));
            }
        }
    }
    shown(report, &rates, &format!("acquire/{tasks} tasks, beside the others"));
    Ok(())
}
