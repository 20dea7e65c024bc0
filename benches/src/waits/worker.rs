//! One process, which makes its share of a scenario's requests.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    Outcome,
    design::Design,
    lock::Lock,
    measure,
    scenario::{Request, Scenario},
    workers,
};

#[derive(Serialize, Deserialize)]
pub(super) struct Assignment {
    pub(super) scenario: Scenario,
    /// The number of requests across all processes.
    pub(super) requests: u32,
    /// Overrides the scenario's share of time that work fills, and thus its request rate.
    pub(super) busy: f64,
    /// If set, a request times out after this long, which does not fail the run.
    pub(super) wait: Option<Duration>,
    pub(super) seed: u64,
    pub(super) design: Design,
    pub(super) process: usize,
}

/// When a request arrived, and when its work began and ended, by [`measure::now_ns`].
#[derive(Serialize, Deserialize)]
pub(super) struct Served {
    pub(super) key: usize,
    pub(super) arrived: u64,
    pub(super) began: u64,
    pub(super) ended: u64,
}

/// What one process reports. Times are from [`measure::now_ns`].
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Results {
    pub(super) served: Vec<Served>,
    pub(super) timeouts: Vec<u64>,
    pub(super) last_arrival: u64,
}

enum Response {
    Served(Served),
    TimedOutAt(u64),
}

/// Makes each request on schedule, even if earlier ones still wait, and reports when it was served.
pub(crate) fn work(arguments: &[String]) -> Outcome<()> {
    let (url, Assignment { scenario, requests, busy, wait, seed, design, process }) =
        workers::assignment(arguments)?;
    let mut load = scenario.load();
    load.requests = requests;
    load.busy = busy;
    let requests =
        load.generate_requests(seed)?.into_iter().filter(|request| request.process == process);
    let executor = measure::runtime()?;
    let lock = executor.block_on(design.connect(url, load.kind))?;

    let start = workers::wait_for_start()?;
    let mut tasks = Vec::new();
    for request in requests {
        measure::block_until(start + measure::ns(request.arrival));
        tasks.push(executor.spawn(serve(Arc::clone(&lock), request, wait, measure::now_ns())));
    }

    let mut results = Results { last_arrival: measure::now_ns(), ..Results::default() };
    for task in tasks {
        match executor.block_on(task)?? {
            Response::Served(served) => results.served.push(served),
            Response::TimedOutAt(instant) => results.timeouts.push(instant),
        }
    }
    workers::report(&results)
}

async fn serve(
    lock: Arc<dyn Lock>,
    request: Request,
    wait: Option<Duration>,
    arrived: u64,
) -> Outcome<Response> {
    let Request { key, hold, .. } = request;
    let mut served = None;
    let work = async {
        let began = measure::now_ns();
        let sleep = move || measure::block_until(began + measure::ns(hold));
        if tokio::task::spawn_blocking(sleep).await.is_ok() {
            served = Some(Served { key, arrived, began, ended: measure::now_ns() });
        }
    };

    let name = format!("order:{key}");
    if let Some(wait) = wait {
        if !lock.hold_within(&name, wait, Box::pin(work)).await? {
            return Ok(Response::TimedOutAt(measure::now_ns()));
        }
    } else {
        lock.hold(&name, Box::pin(work)).await?;
    }
    Ok(Response::Served(served.ok_or("the work was not done")?))
}
