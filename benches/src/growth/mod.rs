//! Measures how the cost of a unit of work grows with the size of a workload.
//!
//! A *cell* is one workload at one size on one backend. It runs in a worker process, which exits at
//! the time limit.

mod checkers;
mod locks;
mod meter;
mod queries;
mod server;
#[cfg(feature = "harness")]
mod shrinking;
mod workloads;

use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use self::{
    meter::Meter,
    server::{Address, Backend, Server},
    workloads::{Run, WORKLOADS, Workload},
};
use crate::{Outcome, arguments::Arguments, effort::Effort, measure};

pub(crate) const WORKER: &str = "growth-worker";

/// How long a cell may take, including its setup.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// What a worker measures.
#[derive(Serialize, Deserialize)]
struct Cell {
    workload: String,
    size: usize,
    server: Option<Address>,
    /// The least CPU time that makes a measurement.
    min_cost: Duration,
}

/// Prints a row for each workload as soon as it is measured.
pub(crate) fn print_table(arguments: &Arguments) -> Outcome<()> {
    let only = arguments.only.as_deref().unwrap_or_default();
    let chosen: Vec<_> = WORKLOADS.iter().filter(|workload| workload.name.contains(only)).collect();
    if chosen.is_empty() {
        return Err(format!("no workload has this text in its name, value=`{only}`").into());
    }

    println!("CPU time per unit at 10 and 100 times the usual size, relative to the usual size.\n");
    println!("| workload | usual size | in process | Redis | PostgreSQL |\n|---|--:|--:|--:|--:|");

    let mut failures = Vec::new();
    for workload in chosen {
        let columns = Backend::ALL.map(|backend| {
            if backend != Backend::Memory && matches!(workload.run, Run::Offline(_)) {
                return String::new();
            }
            growth(workload, backend, arguments.effort()).unwrap_or_else(|error| {
                failures.push(format!("{}, {backend:?}: {error}", workload.name));
                "failed".to_owned()
            })
        });
        println!("| {} | {} | {} |", workload.name, workload.usual_size, columns.join(" | "));
    }

    if !failures.is_empty() {
        return Err(format!("workloads that failed:\n  {}", failures.join("\n  ")).into());
    }
    Ok(())
}

/// The ratios of a workload on a new server, up to the first size that reaches the time limit.
fn growth(workload: &Workload, backend: Backend, effort: Effort) -> Outcome<String> {
    let server = Server::start(backend)?;
    let usual_size = effort.pick(workload.usual_size, 1);

    let mut usual_cost = None;
    let mut ratios = Vec::new();
    for factor in effort.pick([1, 10, 100], [1, 2, 4]) {
        let cell = Cell {
            workload: workload.name.to_owned(),
            size: usual_size * factor,
            server: server.as_ref().map(|server| server.address.clone()),
            min_cost: effort.pick(Duration::from_millis(100), Duration::ZERO),
        };
        let output = measure::run_in_new_process(&[WORKER, &serde_json::to_string(&cell)?])?;
        let Some(cost) = serde_json::from_str::<Option<f64>>(&output)? else {
            ratios.push("timed out".to_owned());
            break;
        };

        match usual_cost {
            None => usual_cost = Some(cost),
            Some(usual_cost) => ratios.push(format!("{:.1}", cost / usual_cost)),
        }
    }
    Ok(ratios.join(", "))
}

/// The worker's entry point. It takes a [`Cell`], and prints the cost of a unit, or `null` at the
/// time limit, both as JSON.
pub(crate) fn work(arguments: &[String]) -> Outcome<()> {
    let [cell] = arguments else {
        return Err("a worker takes its cell".into());
    };
    let cell = serde_json::from_str(cell)?;

    // A workload may never yield, so only the end of the process can stop it.
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(cost_of(&cell)));
    let cost = match receiver.recv_timeout(TIME_LIMIT) {
        Err(RecvTimeoutError::Timeout) => None,
        result => Some(result??),
    };

    println!("{}", serde_json::to_string(&cost)?);
    Ok(())
}

fn cost_of(cell: &Cell) -> Outcome<f64> {
    let workload = WORKLOADS.iter().find(|workload| workload.name == cell.workload);
    let meter = Meter {
        size: cell.size,
        server: cell.server.as_ref().map(|server| server.pid),
        min_cost: cell.min_cost,
    };

    match workload.ok_or("unknown workload")?.run {
        Run::Offline(run) => run(meter),
        Run::Online(run) => measure::one_thread()?.block_on(async {
            let locker = server::connect(cell.server.as_ref()).await?;
            run(&locker, meter).await
        }),
    }
}
