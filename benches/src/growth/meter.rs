//! Measures the CPU time that this process and a server spend on a workload.

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use futures::FutureExt as _;
use rustix::time::ClockId;

use crate::{Outcome, measure};

/// A workload that mostly waits is not repeated further once a batch takes this long.
const MAX_BATCH_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) struct Meter {
    /// The size at which the workload runs.
    pub(super) size: usize,
    /// The server's main process.
    pub(super) server: Option<u32>,
    pub(super) min_cost: Duration,
}

impl Meter {
    /// The nanoseconds of CPU time for each of the `units` of a round.
    ///
    /// Batches of rounds double until one is long enough, and the others serve as a warm-up. Each
    /// round gets a name that no other round on the server has, for its keys.
    pub(super) async fn cost(
        self,
        units: usize,
        round: impl AsyncFn(&str) -> Outcome<()>,
    ) -> Outcome<f64> {
        let mut rounds = 1;
        loop {
            let began = Instant::now();
            let server_before = self.server_times()?;
            let client_before = measure::ns_of(ClockId::ProcessCPUTime);

            for number in rounds..2 * rounds {
                round(&format!("{}:{number}", self.size)).await?;
            }

            let mut cost = measure::ns_of(ClockId::ProcessCPUTime) - client_before;
            for (process, time) in self.server_times()? {
                cost += time.saturating_sub(server_before.get(&process).copied().unwrap_or(0));
            }

            if cost >= measure::ns(self.min_cost) || began.elapsed() >= MAX_BATCH_TIME {
                return Ok(cost as f64 / (rounds * units) as f64);
            }
            rounds *= 2;
        }
    }

    /// Like [`cost`](Self::cost), for a workload that needs no executor.
    pub(super) fn cost_offline(
        self,
        units: usize,
        round: impl Fn() -> Outcome<()>,
    ) -> Outcome<f64> {
        self.cost(units, async |_| round()).now_or_never().ok_or("the workload yielded")?
    }

    /// The CPU time so far of the server's process and each of its children, from Linux's `/proc`.
    fn server_times(self) -> Outcome<BTreeMap<u32, u64>> {
        let Some(server) = self.server else { return Ok(BTreeMap::new()) };

        let processes = fs::read_dir("/proc")?.flatten();
        let times: BTreeMap<_, _> = processes
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .filter(|&process| process == server || parent_of(process) == Some(server))
            .filter_map(|process| Some((process, cpu_time_of(process)?)))
            .collect();

        if !times.contains_key(&server) {
            return Err(format!("can't read /proc/{server}/schedstat").into());
        }
        Ok(times)
    }
}

fn parent_of(process: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    stat.rsplit(") ").next()?.split(' ').nth(1)?.parse().ok()
}

/// The nanoseconds for which the main thread has run.
fn cpu_time_of(process: u32) -> Option<u64> {
    let schedstat = fs::read_to_string(format!("/proc/{process}/schedstat")).ok()?;
    schedstat.split(' ').next()?.parse().ok()
}
