//! Measures a service's overhead per lock. The load is open-loop: requests don't wait for each
//! other.

pub(crate) mod ordinary;
mod worker;

pub(crate) use self::worker::work;
use self::worker::{Load, Served};
use crate::{
    Outcome,
    design::Design,
    effort::Effort,
    lock::Kind,
    measure,
    report::{Machine, Row, Table, Target},
    workers::Workers,
};

/// The hidden first argument of a worker process.
pub(crate) const WORKER: &str = "service-worker";

/// Requests per second, seconds per round, and the target for CPU time relative to the bare
/// commands on free keys.
const RATES: [(u32, f64, f64); 3] = [(100, 2.0, 2.0), (1_000, 1.0, 2.0), (10_000, 1.0, 1.4)];

/// The second design is the baseline.
const DESIGNS: [Design; 4] =
    [Design::Leasehold, Design::Bare, Design::BareOnAnotherThread, Design::Rslock];

pub(crate) async fn bench(machine: &Machine, effort: Effort) -> Outcome<Table> {
    let (_server, url) = measure::open_redis().await?;
    let designs = Design::built_in(&DESIGNS);
    let rounds = effort.pick(3, 1);

    let mut rows = Vec::new();
    for (rate, seconds, max_ratio) in RATES {
        let seconds = effort.pick(seconds, 0.2);

        // The designs alternate, so that background load affects them equally.
        let mut served: Vec<_> = designs.iter().map(|_| Served::default()).collect();
        for _ in 0..rounds {
            for (&design, served) in designs.iter().zip(&mut served) {
                let load =
                    Load { design, rate, seconds, kind: Kind::Exclusive, longest_hold: None };
                let workers = Workers::start(WORKER, &url, [load]).await?;
                workers.run().await?.into_iter().for_each(|round| served.add(round));
            }
        }

        let bare_micros = served[1].cpu_micros();
        for (&design, served) in designs.iter().zip(served) {
            let [median, p99] = [50, 99].map(|percent| served.latency_micros(percent));
            let micros = served.cpu_micros();
            let per_second = served.count() / (seconds * f64::from(rounds));
            let figures = [micros / bare_micros, micros, median, p99, per_second];
            let row = Row::new(format!("{rate}/s, {design}"), figures);
            rows.push(
                row.targets((design == Design::Leasehold).then_some(Target::AtMost(max_ratio))),
            );
        }
    }

    let columns = ["CPU ÷ bare", "CPU, µs", "median, µs", "p99, µs", "requests/s"];
    Ok(Table::new("Overhead per lock, without work", machine, columns, rows))
}
