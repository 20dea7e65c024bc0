//! What a service pays. Its requests come when they come, and do not wait for each other.

pub(crate) mod ordinary;
mod worker;

use futures::future::try_join_all;
use leasehold_test_servers::RedisServer;

pub(crate) use self::worker::work;
use self::worker::{Load, Served};
use crate::{
    Outcome,
    design::Design,
    effort::Effort,
    measure,
    report::{Machine, Row, Table, Target},
};

/// The hidden first argument of a worker process.
pub(crate) const WORKER: &str = "service-worker";

/// Requests a second, for how many seconds in a round, and the most processor time over that of the
/// bare commands on free keys.
const RATES: [(u32, f64, f64); 3] = [(100, 3.0, 2.0), (1_000, 1.0, 2.0), (10_000, 1.0, 1.4)];

/// A title, how many processes share the requests, and whether all are for the same key.
const SERVICES: [(&str, u32, bool); 3] = [
    ("A service on free keys", 1, false),
    ("A service on one key, in one process", 1, true),
    ("A service on one key, in two processes", 2, true),
];

pub(crate) async fn bench(machine: &Machine, effort: Effort) -> Outcome<Vec<Table>> {
    let server = RedisServer::start();
    let url = server.tcp_url();
    // A new server's quarantine would keep the workers from starting in time.
    drop(leasehold_redis::RedisBackend::connect(url.as_str()).await?);
    let mut tables = Vec::new();
    for (title, processes, one_key) in SERVICES {
        let bare = if one_key { Design::PubSub } else { Design::Bare };
        let control: &[_] = if one_key { &[] } else { &[Design::Hop] };
        let designs = [&[Design::Leasehold, bare], control, Design::PEERS].concat();
        let mut rows = Vec::new();
        for (rate, seconds, most) in RATES {
            let seconds = effort.pick(seconds, 0.2);
            let mut served: Vec<_> = designs.iter().map(|_| Served::default()).collect();
            let rounds = effort.pick(3, 1);
            // In turns, so that whatever else the machine does affects all of them.
            for _ in 0..rounds {
                for (&design, served) in designs.iter().zip(&mut served) {
                    let start = measure::now_ns() + 200_000_000;
                    let load = Load {
                        design,
                        rate: rate / processes,
                        seconds,
                        one_key,
                        works: false,
                        start,
                    };
                    let each = (0..processes).map(|_| measure::worker(WORKER, &url, &load));
                    try_join_all(each).await?.into_iter().for_each(|it| served.add(it));
                }
            }
            let of_bare = served[1].processor_micros();
            for (design, served) in designs.iter().zip(served) {
                let [median, slow] = [0.5, 0.99].map(|share| served.latency_micros(share));
                let micros = served.processor_micros();
                let each_second = served.count() / (seconds * f64::from(rounds));
                let figures = [micros / of_bare, micros, median, slow, each_second];
                let row = Row::new(format!("{rate} a second, {design}"), figures);
                let has_target = *design == Design::Leasehold && !one_key;
                rows.push(row.targets(has_target.then_some(Target::AtMost(most))));
            }
        }
        let columns = ["CPU over bare", "CPU, µs", "median, µs", "p99, µs", "served a second"];
        tables.push(Table::new(title, machine, columns, rows));
    }
    Ok(tables)
}
