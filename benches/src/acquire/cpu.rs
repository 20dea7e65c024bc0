//! The processor time of a pair, in this process and in the server: where the time goes.

use redis::aio::MultiplexedConnection;
use rustix::time::{ClockId, clock_gettime};

use super::{
    LOCKER, RAW, TASKS,
    rate::{Keys, rate},
    subjects,
};
use crate::{Outcome, effort::Effort, measure, report::Report};

pub(super) async fn bench(report: &mut Report, url: &str, effort: Effort) -> Outcome<()> {
    let mut subjects = subjects(url).await?;
    subjects.retain(|(name, _)| name == RAW || name == LOCKER);
    let mut server = measure::connect(url).await?;
    for (tasks, _) in TASKS {
        let mut samples = vec![[Vec::new(), Vec::new()]; subjects.len()];
        for _ in 0..effort.rounds() {
            for ((_, subject), samples) in subjects.iter().zip(&mut samples) {
                let (before, began) = (worked(&mut server).await?, measure::now_ns());
                let rate = rate(subject, tasks, Keys::Reused, effort.round()).await?;
                let pairs = rate * (measure::now_ns() - began) as f64 / 1e9;
                let after = worked(&mut server).await?;
                for (side, samples) in samples.iter_mut().enumerate() {
                    samples.push((after[side] - before[side]) * 1e6 / pairs);
                }
            }
        }
        for ((name, _), samples) in subjects.iter().zip(samples) {
            for (side, samples) in ["client", "server"].into_iter().zip(samples) {
                let row = format!("acquire/{tasks} tasks, {side} time of a pair/{name}");
                report.shown(row, measure::median(samples), "µs");
            }
        }
    }
    Ok(())
}

/// The processor time so far, in seconds: of this process, and of the server.
async fn worked(server: &mut MultiplexedConnection) -> Outcome<[f64; 2]> {
    let info: redis::InfoDict = redis::cmd("INFO").arg("cpu").query_async(server).await?;
    let seconds = |field| info.get::<f64>(field).ok_or_else(|| format!("INFO has no `{field}`"));
    let client = std::time::Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?;
    Ok([client.as_secs_f64(), seconds("used_cpu_user")? + seconds("used_cpu_sys")?])
}
