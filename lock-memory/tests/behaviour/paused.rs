//! Tests `MemoryBackend::paused` as users would use it, with work that sleeps on tokio's timers.
#![expect(clippy::disallowed_methods, reason = "a user's code has tokio's timers")]

use std::{
    sync::mpsc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold::{LockBackend as _, Locker};
use leasehold_memory::MemoryBackend;
use tokio::time::{sleep, timeout};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);

fn new_year_2026() -> SystemTime {
    UNIX_EPOCH + DAY * (56 * 365 + 14)
}

/// The periods that three hosts complete within `time`. The work outlasts several TTLs.
async fn completed_periods(
    server: MemoryBackend,
    period: Duration,
    time: Duration,
) -> Vec<SystemTime> {
    let (reports, sent) = mpsc::channel();
    for _host in 0..3 {
        let job = Locker::new(server.clone()).job("report", period);
        let reports = reports.clone();
        tokio::spawn(async move {
            job.run(async |_lease, start| {
                sleep(MINUTE).await;
                timeout(MINUTE, sleep(HOUR)).await.unwrap_err();
                reports.send(start)
            })
            .await
        });
    }

    sleep(time).await;
    sent.try_iter().collect()
}

#[tokio::test(start_paused = true)]
async fn hourly_job_runs_once_per_hour_from_midnight() {
    let hours: Vec<_> = (0..24).map(|hour| new_year_2026() + HOUR * hour).collect();
    assert_eq!(completed_periods(MemoryBackend::paused(), HOUR, DAY).await, hours);
}

#[tokio::test(start_paused = true)]
async fn daily_job_runs_seven_times_in_a_week() {
    assert_eq!(completed_periods(MemoryBackend::paused(), DAY, DAY * 7).await.len(), 7);
}

#[tokio::test(start_paused = true)]
async fn paused_at_sets_the_wall_clock() {
    let nine = new_year_2026() + HOUR * 9;
    let half_an_hour_from =
        |start| completed_periods(MemoryBackend::paused_at(start), HOUR, MINUTE * 30);

    assert_eq!(half_an_hour_from(nine + MINUTE * 10).await, [nine]);
    assert_eq!(half_an_hour_from(nine + MINUTE * 40).await, [nine, nine + HOUR]);
}

#[tokio::test(start_paused = true)]
async fn long_sleep_does_not_wake_the_executor_repeatedly() {
    MemoryBackend::paused().runtime().sleep(DAY).await;

    let parks = tokio::runtime::Handle::current().metrics().worker_park_count(0);
    assert!(parks < 10, "{parks}");
}

#[tokio::test(start_paused = true)]
async fn another_thread_sees_the_paused_time() {
    let locker = Locker::new(MemoryBackend::paused());
    let guard = locker.lock("report").without_keep_alive().await.unwrap();
    sleep(HOUR).await;

    assert!(!std::thread::spawn(move || guard.is_valid()).join().unwrap());
}

#[tokio::test]
#[should_panic(expected = "#[tokio::test(start_paused = true)]")]
async fn paused_panics_unless_tokio_time_is_paused() {
    let _backend = MemoryBackend::paused();
}
