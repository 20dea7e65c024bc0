//! The throughput of an overloaded key whose requests time out.

use std::time::Duration;

use futures::future::try_join_all;

use super::{
    WORKER, check_exclusion,
    server::Server,
    worker::{Assignment, Results},
};
use crate::{
    Outcome,
    arguments::Arguments,
    design::{Design, OVERLOAD_POLL_INTERVAL},
    lock::Kind,
    report::{Machine, Row, Table, Target},
    scenario::Scenario,
    workers::Workers,
};

const WAIT: Duration = Duration::from_secs(1);

/// The parameters of one table.
pub(crate) struct Overload {
    /// Its first two designs must be Leasehold and pub/sub.
    scenario: Scenario,
    /// The request rate of each row, as a multiple of the key's capacity.
    factors: &'static [u32],
    /// How long requests keep arriving.
    duration: Duration,
    /// The target for Leasehold's throughput, relative to that of pub/sub.
    min_share: f64,
}

pub(crate) const NEARBY: Overload = Overload {
    scenario: Scenario::Overload,
    factors: &[1, 3, 10, 30],
    duration: Duration::from_secs(8),
    min_share: 0.9,
};

/// Slow handoffs need a longer run for a meaningful count.
pub(crate) const DISTANT: Overload = Overload {
    scenario: Scenario::OverloadDistant,
    factors: &[10],
    duration: Duration::from_secs(60),
    min_share: 0.7,
};

pub(crate) async fn bench(
    overload: &Overload,
    machine: &Machine,
    arguments: &Arguments,
) -> Outcome<Table> {
    let load = overload.scenario.load();
    let designs = Design::built_in(load.designs);
    let duration = arguments.effort().pick(overload.duration, 3 * WAIT);
    // A short run needs a high rate to reach its first timeout.
    let factors = arguments.effort().pick(overload.factors, &[10]);

    let mut rows = Vec::new();
    for &factor in factors {
        let name = format!("{factor} × capacity");
        let requests = u32::try_from((duration * factor).as_nanos() / load.hold.as_nanos())?;
        let servers = try_join_all(designs.iter().copied().map(Server::start)).await?;

        let mut rates = Vec::new();
        for (&design, server) in designs.iter().zip(servers) {
            let url = server.start_proxy(load.round_trip)?;
            let assignments = (0..load.processes).map(|process| Assignment {
                scenario: overload.scenario,
                requests,
                busy: factor.into(),
                wait: Some(WAIT),
                seed: arguments.seed,
                design,
                process,
            });
            let workers = Workers::start(WORKER, &url, assignments).await?;
            let rate = workers.run().await.and_then(completed_per_second);
            rates.push(rate.map_err(|error| format!("{design}, {name}: {error}"))?);
        }

        let figures = [rates[0] / rates[1]].into_iter().chain(rates);
        rows.push(Row::new(name, figures).targets([Target::AtLeast(overload.min_share)]));
    }

    let mut columns = vec![format!("{} ÷ {}", designs[0], designs[1])];
    columns.extend(designs.iter().map(Design::to_string));
    let mut description = format!(
        "Completed requests per second. {} processes, {} s of arrivals, {} ms network round trip.\n\
         Each request waits up to {} s and works for {} ms, so capacity is {:.0} per second.",
        load.processes,
        duration.as_secs(),
        load.round_trip.as_millis(),
        WAIT.as_secs(),
        load.hold.as_millis(),
        load.hold.as_secs_f64().recip(),
    );
    if designs.contains(&Design::Poller) {
        description +=
            &format!(" Polling retries every {} ms.", OVERLOAD_POLL_INTERVAL.as_millis());
    }
    Ok(Table::new(load.title, machine, columns, rows).with_load(description))
}

/// Checks exclusion, and returns the throughput between the first timeout and the last arrival.
/// Outside that window, the queue is still filling or already draining.
fn completed_per_second(results: Vec<Results>) -> Outcome<f64> {
    let first_timeout = results.iter().flat_map(|worker| &worker.timeouts).copied().min();
    let end = results.iter().map(|worker| worker.last_arrival).max().unwrap_or_default();
    let served: Vec<_> = results.into_iter().flat_map(|worker| worker.served).collect();
    check_exclusion(&served, Kind::Exclusive)?;

    let start =
        first_timeout.filter(|&start| start < end).ok_or("no timeout before the last arrival")?;
    let completed = served.iter().filter(|request| (start..end).contains(&request.ended)).count();
    Ok(completed as f64 / (end - start) as f64 * 1e9)
}
