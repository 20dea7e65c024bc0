//! Ordinary work: several processes hold renewed locks for a while, and so write manifests.

use futures::future::{join, try_join_all};
use leasehold_test_servers::RedisServer;

use super::{
    WORKER,
    worker::{Load, Served},
};
use crate::{
    Outcome,
    design::Design,
    effort::Effort,
    measure,
    report::{Machine, Row, Table},
};

const PROCESSES: u32 = 10;
/// Locks a second, in all processes together.
const RATES: [u32; 3] = [10, 100, 1_000];
/// The first is the one that the others are compared with.
const DESIGNS: [Design; 4] = [Design::Bare, Design::Hop, Design::Leasehold, Design::LongTtl];

pub(crate) async fn bench(machine: &Machine, effort: Effort) -> Outcome<Table> {
    let server = RedisServer::start();
    let url = server.tcp_url();
    // A new server's quarantine would keep the workers from starting in time.
    drop(leasehold_redis::RedisBackend::connect(url.as_str()).await?);
    let mut rows = Vec::new();
    for rate in RATES {
        let mut of_bare = None;
        for design in DESIGNS {
            let start = measure::now_ns() + 500_000_000;
            let seconds = effort.pick(6.0, 0.2);
            let load = Load {
                design,
                rate: rate / PROCESSES,
                seconds,
                one_key: false,
                works: true,
                start,
            };
            let workers =
                try_join_all((0..PROCESSES).map(|_| measure::worker(WORKER, &url, &load)));
            let at_start = async {
                measure::sleep_until(start - 20_000_000).await;
                costs(&server)
            };
            let (each, before) = join(workers, at_start).await;
            let [before, after] = [before?, costs(&server)?];
            let mut served = Served::default();
            each?.into_iter().for_each(|it| served.add(it));
            let [commands, bytes, time] =
                [0, 1, 2].map(|it| (after[it] - before[it]) / served.count());
            let client = served.processor_micros();
            let (bare_time, bare_client) = *of_bare.get_or_insert((time, client));
            let figures = [commands, bytes, time / bare_time, client / bare_client];
            rows.push(Row::new(format!("{rate} a second, {design}"), figures));
        }
    }
    let columns = ["commands", "bytes", "server time over bare", "client time over bare"];
    Ok(Table::new("A service in ten processes, with work under its locks", machine, columns, rows))
}

/// The commands, the bytes and the seconds of processor time that the server has spent.
fn costs(server: &RedisServer) -> Outcome<[f64; 3]> {
    let read = |section, name| -> Outcome<f64> {
        Ok(server.info(section, name).ok_or("INFO lacks a field")?.parse()?)
    };
    Ok([
        read("stats", "total_commands_processed")?,
        read("stats", "total_net_input_bytes")? + read("stats", "total_net_output_bytes")?,
        read("cpu", "used_cpu_sys")? + read("cpu", "used_cpu_user")?,
    ])
}
