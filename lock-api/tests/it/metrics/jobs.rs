//! What is counted of jobs.

use leasehold::Locker;
use leasehold_memory::MemoryBackend;

use super::seen;
use crate::support::secs;

#[tokio::test(start_paused = true)]
async fn each_period_counts_once_by_its_outcome() {
    seen(async |mut seen| {
        let job = Locker::typed(MemoryBackend::new()).job("bill", secs(60));
        let repeated = job.clone().until_done();
        let runs = [
            (&job, "1", Ok(())),
            (&job, "1", Ok(())),
            (&job, "2", Err(0)),
            (&repeated, "3", Err(0)),
        ];
        for (job, id, output) in runs {
            let _outcome = job.once(id, async |_| output).await.unwrap();
        }
        for outcome in ["completed", "elsewhere", "failed", "missed"] {
            assert_eq!(seen.count(&format!("job_runs_total {outcome}")), 1, "{outcome}");
        }
    })
    .await;
}
