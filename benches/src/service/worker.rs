//! One process of a service.

use std::{sync::Arc, thread, time::Duration};

use leasehold::Runtime;
use rustix::time::ClockId;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::{Outcome, design::Design, measure};

/// With so many requests under way, further ones are turned away, as a service would.
const UNDER_WAY: usize = 256;

#[derive(Serialize, Deserialize)]
pub(super) struct Load {
    pub(super) design: Design,
    /// Requests a second.
    pub(super) rate: u32,
    pub(super) seconds: f64,
    /// Whether all are for the same key. Otherwise each has its own.
    pub(super) one_key: bool,
    /// Whether each holds its lock for 5 to 200 ms. Otherwise it releases at once.
    pub(super) works: bool,
    /// When the first may come, by [`measure::now_ns`].
    pub(super) start: u64,
}

/// The requests that were served, in ns.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Served {
    /// The processor time of all threads, except the one that makes the requests.
    processor: u64,
    /// For each, the time from its arrival to the answer to its release.
    latencies: Vec<u64>,
}

impl Served {
    pub(super) fn add(&mut self, other: Self) {
        self.processor += other.processor;
        self.latencies.extend(other.latencies);
        self.latencies.sort_unstable();
    }

    pub(super) fn count(&self) -> f64 {
        self.latencies.len() as f64
    }

    /// For one request.
    pub(super) fn processor_micros(&self) -> f64 {
        self.processor as f64 / self.count() / 1e3
    }

    /// The latency that this share of the requests has kept.
    pub(super) fn latency_micros(&self, share: f64) -> f64 {
        let at = (0..self.latencies.len()).find(|at| (at + 1) as f64 >= share * self.count());
        at.map_or(f64::NAN, |at| self.latencies[at] as f64 / 1e3)
    }
}

/// Makes requests at random moments, and prints what they cost. Tokio's timers would bring all of a
/// millisecond at once, so this thread sleeps by itself.
pub(crate) fn work(arguments: &[String]) -> Outcome<()> {
    let (url, Load { design, rate, seconds, one_key, works, start }) = measure::work_of(arguments)?;
    let (executor, random) = (measure::runtime()?, Runtime::tokio());
    let lock = executor.block_on(design.connect(url))?;
    // Connections are made and scripts are loaded before anything counts.
    let own_key = |number: usize| format!("order:{start}:{}:{number}", std::process::id());
    executor.block_on(lock.turn(&own_key(usize::MAX)))?;
    let sleep_until = |instant: u64| {
        thread::sleep(Duration::from_nanos(instant.saturating_sub(measure::now_ns())));
    };
    sleep_until(start);

    let of_others =
        || measure::ns_of(ClockId::ProcessCPUTime) - measure::ns_of(ClockId::ThreadCPUTime);
    let (before, room) = (of_others(), Arc::new(Semaphore::new(UNDER_WAY)));
    let (mut requests, mut due) = (Vec::new(), 0.0);
    while due < seconds {
        sleep_until(start + u64::try_from(Duration::from_secs_f64(due).as_nanos())?);
        due -= (1.0 - random.entropy().unit()).ln() / f64::from(rate);
        let Ok(place) = Arc::clone(&room).try_acquire_owned() else { continue };
        let key = if one_key { format!("wanted:{start}") } else { own_key(requests.len()) };
        let (lock, came) = (Arc::clone(&lock), measure::now_ns());
        let work = Duration::from_secs_f64(0.005 + 0.195 * random.entropy().unit());
        requests.push(executor.spawn(async move {
            let _under_way = place;
            let done =
                if works { lock.hold(&key, work).await } else { lock.turn(&key).await.map(drop) };
            done.map(|()| measure::now_ns() - came)
        }));
    }
    let latencies = requests.into_iter().map(|request| executor.block_on(request)?);
    let latencies = latencies.collect::<Outcome<_>>()?;
    let served = Served { processor: of_others().saturating_sub(before), latencies };
    println!("{}", serde_json::to_string(&served)?);
    Ok(())
}
