//! Measures wait times on a contended key, with network latency and work under the lock.

pub(crate) mod overload;
mod server;
mod worker;

use std::time::Duration;

use futures::future::try_join_all;

pub(crate) use self::worker::work;
use self::{
    server::Server,
    worker::{Assignment, Results, Served},
};
use crate::{
    Outcome,
    arguments::Arguments,
    design::Design,
    lock::Kind,
    measure,
    processor::Ticks,
    report::{Machine, Row, Table, Target},
    scenario::{Load, Scenario},
    workers::Workers,
};

/// The hidden first argument of a worker process.
pub(crate) const WORKER: &str = "waits-worker";

/// The delay between the starts of concurrent designs. Otherwise their identical requests would
/// always compete for the CPU.
const STAGGER: Duration = Duration::from_millis(200);

/// The figures of one design.
struct Waits {
    design: Design,
    median_ms: f64,
    p99_ms: f64,
    idle_ms: Option<f64>,
    requests_per_second: f64,
    commands_per_lock: Option<f64>,
    /// The percentage of all cores that was in use, by any process.
    machine_busy: Option<f64>,
}

pub(crate) async fn bench(
    scenario: Scenario,
    machine: &Machine,
    arguments: &Arguments,
) -> Outcome<Table> {
    let mut load = scenario.load();
    load.requests = arguments.requests.unwrap_or(arguments.effort().pick(load.requests, 30));
    if arguments.one_by_one {
        load.concurrent_designs = 1;
    }

    let starting = Design::built_in(load.designs)
        .into_iter()
        .map(async |design| Outcome::Ok((design, Server::start(design).await?)));
    let servers = try_join_all(starting).await?;
    let (_, first_server) = servers.first().ok_or("it needs the feature `peers`")?;

    let mut measured = Vec::new();
    for group in servers.chunks(load.concurrent_designs) {
        // No run begins before all processes of the group have connected.
        let mut runs = Vec::new();
        for (place, &(design, ref server)) in (0..).zip(group) {
            let url = server.start_proxy(load.round_trip)?;
            let assignments = (0..load.processes).map(|process| Assignment {
                scenario,
                requests: load.requests,
                busy: load.busy,
                wait: None,
                seed: arguments.seed,
                design,
                process,
            });
            let workers = Workers::start(WORKER, &url, assignments).await?;
            runs.push(async move {
                tokio::time::sleep(STAGGER * place).await;
                let waits = run(design, load.kind, server, workers).await;
                waits.map_err(|error| format!("{design}: {error}"))
            });
        }
        measured.extend(try_join_all(runs).await?);
    }

    let row = |waits: &Waits| {
        let row = Row::new(waits.design.to_string(), waits.cells(&load).map(|(_, figure)| figure));
        if scenario == Scenario::Busy { row.targets(targets(waits.design, &measured)) } else { row }
    };
    let rows = measured.iter().map(row).collect();
    let columns = measured[0].cells(&load).map(|(column, _)| column);
    Ok(Table::new(load.title, &first_server.describe_machine(machine), columns, rows)
        .with_load(load.to_string()))
}

async fn run(design: Design, kind: Kind, server: &Server, workers: Workers) -> Outcome<Waits> {
    let commands_before = server.commands();
    let ticks_before = Ticks::now();
    let results = workers.run::<Results>().await?;
    let machine_busy = ticks_before.and_then(Ticks::busy_since);
    let commands = server.commands().zip(commands_before).map(|(after, before)| after - before);

    let served: Vec<_> = results.into_iter().flat_map(|worker| worker.served).collect();
    check_exclusion(&served, kind)?;

    let count = served.len() as f64;
    let first = served.iter().map(|request| request.arrived).min().unwrap_or_default();
    let last = served.iter().map(|request| request.ended).max().unwrap_or_default();
    let mut waits: Vec<_> = served.iter().map(|request| request.began - request.arrived).collect();
    waits.sort_unstable();

    Ok(Waits {
        design,
        median_ms: measure::percentile(&waits, 50) / 1e6,
        p99_ms: measure::percentile(&waits, 99) / 1e6,
        idle_ms: (kind.holders() == 1).then(|| idle_ns_per_handoff(&served) / 1e6),
        requests_per_second: count / (last - first) as f64 * 1e9,
        commands_per_lock: commands.map(|commands| commands / count),
        machine_busy,
    })
}

impl Waits {
    /// The name and value of each column that could be measured.
    fn cells(&self, load: &Load) -> impl Iterator<Item = (&'static str, f64)> {
        let cells = [
            ("median wait, ms", load.is_sustainable().then_some(self.median_ms)),
            ("p99 wait, ms", load.is_sustainable().then_some(self.p99_ms)),
            ("idle per handoff, ms", self.idle_ms),
            ("requests/s", Some(self.requests_per_second)),
            ("commands per lock", self.commands_per_lock),
            ("total CPU, %", self.machine_busy),
        ];
        cells.into_iter().filter_map(|(column, figure)| Some((column, figure?)))
    }
}

/// The targets for the median and the 99th percentile, relative to the best other design.
fn targets(design: Design, measured: &[Waits]) -> Vec<Target> {
    let is_peer = |waits: &&Waits| !matches!(waits.design, Design::Leasehold | Design::ShortTtl);
    let best = |figure: fn(&Waits) -> f64| {
        measured.iter().filter(is_peer).map(figure).fold(f64::INFINITY, f64::min)
    };

    let median = match design {
        Design::Leasehold => f64::INFINITY,
        Design::ShortTtl => 1.2 * best(|waits| waits.median_ms),
        _ => return Vec::new(),
    };
    vec![Target::AtMost(median), Target::AtMost(0.5 * best(|waits| waits.p99_ms))]
}

/// The mean time between two holders of an exclusive key, over the releases for which a request
/// was already waiting. Zero if there was none.
fn idle_ns_per_handoff(served: &[Served]) -> f64 {
    let mut turns: Vec<_> = served.iter().collect();
    turns.sort_unstable_by_key(|request| (request.key, request.began));

    let mut gaps = Vec::new();
    for turns in turns.chunk_by(|left, right| left.key == right.key) {
        // Without a FIFO queue, the request that was waiting may be any of the later holders.
        let mut earliest_arrival = u64::MAX;
        for (holder, next) in turns.iter().zip(&turns[1..]).rev() {
            earliest_arrival = earliest_arrival.min(next.arrived);
            if earliest_arrival <= holder.ended {
                gaps.push(next.began - holder.ended);
            }
        }
    }
    gaps.iter().sum::<u64>() as f64 / gaps.len().max(1) as f64
}

fn check_exclusion(served: &[Served], kind: Kind) -> Outcome<()> {
    if most_holders(served) > i64::from(kind.holders()) {
        return Err("a key had too many holders".into());
    }
    Ok(())
}

/// The greatest number of requests that worked on one key at once.
fn most_holders(served: &[Served]) -> i64 {
    let mut changes: Vec<_> = served
        .iter()
        .flat_map(|request| [(request.key, request.began, 1), (request.key, request.ended, -1)])
        .collect();
    changes.sort_unstable();

    let mut holders = 0;
    let mut most = 0;
    for (_key, _instant, change) in changes {
        holders += change;
        most = most.max(holders);
    }
    most
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_counts_only_while_a_request_waits_for_that_key() {
        let work = |key, arrived, began, ended| Served { key, arrived, began, ended };
        let first = work(0, 0, 1, 10);
        let overtaking = work(0, 11, 12, 20);
        let overtaken = work(0, 5, 26, 30);
        let uncontended = work(0, 90, 91, 99);
        let other_key = work(1, 0, 200, 210);

        let idle = idle_ns_per_handoff(&[overtaken, other_key, first, uncontended, overtaking]);
        assert!((idle - 4.0).abs() < f64::EPSILON, "{idle}");
    }

    #[test]
    fn only_work_on_the_same_key_at_the_same_time_overlaps() {
        let work = |key, began, ended| Served { key, arrived: 0, began, ended };
        assert_eq!(most_holders(&[work(0, 5, 9), work(1, 2, 7), work(0, 1, 5)]), 1);
        assert_eq!(most_holders(&[work(0, 4, 9), work(1, 2, 7), work(0, 1, 5)]), 2);
    }
}
