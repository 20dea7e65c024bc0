//! Measures a typical workload: several processes do short work under locks.

use std::time::Duration;

use futures::future::try_join_all;
use leasehold_test_servers::RedisServer;

use super::{
    WORKER,
    worker::{Load, Served},
};
use crate::{
    Outcome,
    design::Design,
    effort::Effort,
    lock::Kind,
    measure,
    report::{Machine, Row, Table, Target},
    workers::Workers,
};

const PROCESSES: u32 = 10;

/// Rows that are compared with each other.
struct Case {
    /// Distinguishes this case in the names of its rows.
    label: &'static str,
    /// Locks per second, across all processes.
    rate: u32,
    kind: Kind,
    longest_hold: Duration,
    /// The first design is the baseline.
    designs: &'static [Design],
    /// The target for commands per lock, with Leasehold's defaults.
    target: Option<Target>,
}

const USUAL: Case = Case {
    label: "",
    rate: 100,
    kind: Kind::Exclusive,
    longest_hold: Duration::from_millis(200),
    designs: &[Design::Bare, Design::Leasehold],
    target: None,
};

const CASES: [Case; 5] = [
    Case { rate: 10, ..USUAL },
    Case {
        designs: &[Design::Bare, Design::BareOnAnotherThread, Design::Leasehold, Design::LongTtl],
        target: Some(Target::AtMost(12.0)),
        ..USUAL
    },
    Case { rate: 1_000, ..USUAL },
    Case { label: ", holds of up to 1 s", longest_hold: Duration::from_secs(1), ..USUAL },
    Case { label: ", permits", kind: Kind::PermitOf(4), ..USUAL },
];

pub(crate) async fn bench(machine: &Machine, effort: Effort) -> Outcome<Table> {
    // A server for each case, so that no case pays for the manifests that an earlier one has left.
    let servers = try_join_all(CASES.iter().map(|_| measure::open_redis())).await?;
    let seconds = effort.pick(6.0, 0.2);

    let mut rows = Vec::new();
    for (case, (server, url)) in CASES.iter().zip(servers) {
        let mut baseline = None;
        for &design in case.designs {
            let load = Load {
                design,
                rate: case.rate / PROCESSES,
                seconds,
                kind: case.kind,
                longest_hold: Some(case.longest_hold),
            };
            let workers = Workers::start(WORKER, &url, (0..PROCESSES).map(|_| &load)).await?;

            let before = costs(&server)?;
            let mut served = Served::default();
            workers.run().await?.into_iter().for_each(|by_process| served.add(by_process));
            let after = costs(&server)?;

            let [commands, bytes, time] =
                [0, 1, 2].map(|cost| (after[cost] - before[cost]) / served.count());
            let client = served.cpu_micros();
            let (bare_time, bare_client) = *baseline.get_or_insert((time, client));
            let figures = [commands, bytes, time / bare_time, client / bare_client];
            let row = Row::new(format!("{}/s{}, {design}", case.rate, case.label), figures);
            rows.push(row.targets(case.target.filter(|_| design == Design::Leasehold)));
        }
    }

    let columns = ["commands", "bytes", "server CPU ÷ bare", "client CPU ÷ bare"];
    Ok(Table::new("Overhead per lock, with work", machine, columns, rows))
}

/// The server's totals so far: commands, network bytes, and CPU time in seconds.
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
