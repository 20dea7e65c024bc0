//! One process, which makes its share of a scenario's requests.

use std::sync::Arc;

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
pub(super) struct Order {
    pub(super) scenario: Scenario,
    /// Of all processes together.
    pub(super) requests: u32,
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

/// Makes each request at its time, however many still wait, and reports when they were served.
pub(crate) fn work(arguments: &[String]) -> Outcome<()> {
    let (url, Order { scenario, requests, seed, design, process }) = workers::order(arguments)?;
    let mut load = scenario.load();
    load.requests = requests;
    let requests = load.draw(seed)?.into_iter().filter(|request| request.process == process);
    let executor = measure::runtime()?;
    let lock = executor.block_on(design.connect(url, load.kind))?;

    let start = workers::wait_for_start()?;
    let mut tasks = Vec::new();
    for request in requests {
        measure::block_until(start + measure::ns(request.arrival));
        tasks.push(executor.spawn(serve(Arc::clone(&lock), request, measure::now_ns())));
    }

    let served = tasks.into_iter().map(|task| executor.block_on(task)?);
    workers::report(&served.collect::<Outcome<Vec<_>>>()?)
}

async fn serve(lock: Arc<dyn Lock>, request: Request, arrived: u64) -> Outcome<Served> {
    let Request { key, hold, .. } = request;
    let mut served = None;
    let work = async {
        let began = measure::now_ns();
        let sleep = move || measure::block_until(began + measure::ns(hold));
        if tokio::task::spawn_blocking(sleep).await.is_ok() {
            served = Some(Served { key, arrived, began, ended: measure::now_ns() });
        }
    };

    lock.hold(&format!("order:{key}"), Box::pin(work)).await?;
    Ok(served.ok_or("the work was not done")?)
}
