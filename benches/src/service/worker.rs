//! One process of a service.

use std::{sync::Arc, time::Duration};

use leasehold::Runtime;
use rustix::time::ClockId;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::{Outcome, design::Design, lock::Kind, measure, workers};

/// Requests beyond this many in flight are dropped, as a service would shed them.
const MAX_IN_FLIGHT: usize = 256;
const SHORTEST_HOLD: Duration = Duration::from_millis(5);

#[derive(Serialize, Deserialize)]
pub(super) struct Load {
    pub(super) design: Design,
    /// Requests per second.
    pub(super) rate: u32,
    pub(super) seconds: f64,
    pub(super) kind: Kind,
    /// Each request holds its key for a random time up to this. With `None` it releases at once.
    pub(super) longest_hold: Option<Duration>,
}

/// The measurements of the served requests. Times are in ns.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Served {
    /// The CPU time of all threads, except the load generator's.
    cpu_time: u64,
    /// For each request, the time from its arrival until its release is confirmed.
    latencies: Vec<u64>,
}

impl Served {
    pub(super) fn add(&mut self, other: Self) {
        self.cpu_time += other.cpu_time;
        self.latencies.extend(other.latencies);
        self.latencies.sort_unstable();
    }

    pub(super) fn count(&self) -> f64 {
        self.latencies.len() as f64
    }

    /// The mean CPU time per request.
    pub(super) fn cpu_micros(&self) -> f64 {
        self.cpu_time as f64 / self.count() / 1e3
    }

    pub(super) fn latency_micros(&self, percent: usize) -> f64 {
        measure::percentile(&self.latencies, percent) / 1e3
    }
}

/// Makes requests for new keys at random times, and reports their CPU time and latencies.
pub(crate) fn work(arguments: &[String]) -> Outcome<()> {
    let (url, Load { design, rate, seconds, kind, longest_hold }) = workers::assignment(arguments)?;
    let executor = measure::runtime()?;
    let lock = executor.block_on(design.connect(url, kind))?;
    let runtime = Runtime::tokio();
    let random = || runtime.entropy().unit();
    let in_flight = Arc::new(Semaphore::new(MAX_IN_FLIGHT));

    let start = workers::wait_for_start()?;
    let before = cpu_time_of_other_threads();
    let mut requests = Vec::new();
    let mut due = 0.0;
    while due < seconds {
        measure::block_until(start + measure::ns(Duration::from_secs_f64(due)));
        due -= (1.0 - random()).ln() / f64::from(rate);
        let Ok(permit) = Arc::clone(&in_flight).try_acquire_owned() else { continue };

        let key = format!("order:{start}:{}:{}", std::process::id(), requests.len());
        let hold =
            longest_hold.map(|longest| SHORTEST_HOLD + (longest - SHORTEST_HOLD).mul_f64(random()));
        let lock = Arc::clone(&lock);
        let arrived = measure::now_ns();
        requests.push(executor.spawn(async move {
            let _permit = permit;
            match hold {
                Some(time) => {
                    // In a block, so that the time counts from the grant.
                    let work = async { tokio::time::sleep(time).await };
                    lock.hold(&key, Box::pin(work)).await?;
                }
                None => lock.acquire_and_release(&key).await?,
            }
            Ok(measure::now_ns() - arrived)
        }));
    }

    let latencies = requests.into_iter().map(|request| executor.block_on(request)?);
    let latencies = latencies.collect::<Outcome<_>>()?;
    let cpu_time = cpu_time_of_other_threads().saturating_sub(before);
    workers::report(&Served { cpu_time, latencies })
}

fn cpu_time_of_other_threads() -> u64 {
    measure::ns_of(ClockId::ProcessCPUTime) - measure::ns_of(ClockId::ThreadCPUTime)
}
