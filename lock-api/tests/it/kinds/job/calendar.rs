//! Tests `Job::offset` and `Job::calendar`.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold::{ErrorKind, Job, Locker};
use leasehold_test_servers::Log;

use super::{Fleet, MODES, PERIOD};
use crate::support::{ms, secs};

fn starts_at(seconds: &'static [u64]) -> impl Fn(SystemTime) -> Option<SystemTime> {
    |after| seconds.iter().map(|&second| UNIX_EPOCH + secs(second)).find(|&start| start > after)
}

#[tokio::test]
async fn offset_shifts_each_start_and_the_key_of_its_mark() {
    let fleet = Fleet::with_work_of(secs(5));
    fleet.clock.advance(secs(310)).await;
    let host = fleet.start(|job| job.offset(secs(70))).await;
    fleet.start(|job| job.offset(secs(70))).await;

    fleet.clock.advance(secs(400)).await;
    assert_eq!(fleet.started(), [(70, 310), (370, 370), (670, 670)]);
    assert!(host.locker.is_locked("report:670").await.unwrap());
}

#[tokio::test]
async fn new_host_catches_up_on_the_latest_start_within_one_period() {
    // The host's start time, then the period and the time of its first run, all in seconds.
    let first_runs = [
        (999, (1_000, 1_000)),
        (1_099, (1_000, 1_099)),
        (1_100, (1_100, 1_100)),
        (1_399, (1_100, 1_399)),
        (1_400, (2_000, 2_000)),
    ];
    for mode in MODES {
        for (arrival, first_run) in first_runs {
            let fleet = Fleet::with_work_of(secs(0));
            fleet.clock.advance(secs(arrival)).await;
            fleet.start(|job| mode(job).calendar(starts_at(&[1_000, 1_100, 2_000]))).await;

            fleet.clock.advance(secs(600)).await;
            assert_eq!(fleet.started()[0], first_run);
        }
    }
}

#[tokio::test]
async fn until_done_completes_although_all_hosts_are_replaced() {
    let nightly = |job: Job| job.until_done().calendar(starts_at(&[100, 9_000]));
    let fleet = Fleet::with_work_of(secs(60));
    let old_hosts = [fleet.start(nightly).await, fleet.start(nightly).await];
    fleet.clock.advance(secs(100)).await;

    for host in old_hosts {
        fleet.clock.advance(secs(20)).await;
        host.faults.drop_requests(true);
        host.task.abort();
        fleet.start(nightly).await;
    }
    fleet.clock.advance(secs(1_000)).await;
    assert_eq!(fleet.completed(), [100]);
}

#[tokio::test]
async fn long_run_misses_blocked_periods_but_not_the_last_start() {
    let log = Log::start();
    let fleet = Fleet::with_work_of(secs(1_050));
    let host = fleet.start(|job| job.calendar(starts_at(&[100, 1_000, 1_100]))).await;

    fleet.clock.advance(secs(2_300)).await;
    assert_eq!(fleet.completed(), [100, 1_100]);
    assert_eq!(log.count("WARN job missed its period key=report run=\"1000\""), 1);
    assert_eq!(log.count("WARN"), 1);
    assert!(host.task.is_finished());
    assert_eq!(host.task.await.unwrap().unwrap_err().argument(), Some("calendar"));
}

#[tokio::test]
async fn only_the_latest_of_millions_of_past_starts_runs() {
    let fleet = Fleet::with_work_of(secs(0));
    fleet.clock.advance(secs(3_000_000) + ms(500)).await;
    let locker = Locker::new(fleet.server.clone());
    let job = locker.job("report", secs(29 * 86_400)).calendar(|after| Some(after + secs(1)));

    fleet.spawn(job, &locker);
    fleet.clock.advance(secs(1)).await;
    assert_eq!(fleet.completed(), [3_000_000, 3_000_001]);
}

/// A calendar that skips two starts, but only for the argument 900 s.
fn skipping_calendar(after: SystemTime) -> Option<SystemTime> {
    let skips = after == UNIX_EPOCH + secs(900);
    starts_at(if skips { &[2_000] } else { &[800, 950, 960, 2_000] })(after)
}

#[tokio::test]
async fn invalid_offset_or_calendar_fails_before_any_run() {
    let assert_invalid = async |configure: fn(Job) -> Job, expected: &str| {
        let log = Log::start();
        let fleet = Fleet::with_work_of(secs(0));
        fleet.clock.advance(secs(1_000)).await;
        let host = fleet.start(configure).await;

        assert!(host.task.is_finished() && fleet.started().is_empty(), "{expected}");
        let error = host.task.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(log.count("ERROR job ended"), 1);
    };

    assert_invalid(|job| job.offset(PERIOD), "below the period of 300s").await;
    assert_invalid(|job| job.offset(Duration::MAX), "below the period of 300s").await;
    assert_invalid(|job| job.offset(ms(1_500)), "value=`1.5s`").await;
    assert_invalid(|job| job.offset(secs(1)).calendar(Some), "unset for a job with a calendar")
        .await;
    assert_invalid(|job| job.calendar(Some).offset(secs(1)), "unset for a job with a calendar")
        .await;
    assert_invalid(|job| job.calendar(|after| Some(after + PERIOD)), "when it is asked").await;
    assert_invalid(|job| job.calendar(|after| Some(after + ms(1_500))), "whole seconds").await;
    assert_invalid(|job| job.calendar(Some), "later than its argument").await;
    assert_invalid(|job| job.calendar(|_| Some(UNIX_EPOCH + secs(2_000))), "later than").await;
    assert_invalid(|job| job.calendar(skipping_calendar), "another answer skips").await;
    assert_invalid(|job| job.calendar(|_| None), "a further start").await;

    // These return valid starts for most arguments, but never lead from one start to the next.
    assert_invalid(
        |job| job.calendar(in_seconds(|at| Some(at.next_multiple_of(60)))),
        "later than",
    )
    .await;
    assert_invalid(
        |job| job.calendar(in_seconds(|at| Some(at / 3_600 * 3_600 + 900))),
        "later than",
    )
    .await;
    assert_invalid(|job| job.calendar(in_seconds(inclusive_list)), "later than").await;
}

fn inclusive_list(after: u64) -> Option<u64> {
    [900, 1_200, 1_500].into_iter().find(|start| *start >= after)
}

fn in_seconds(function: impl Fn(u64) -> Option<u64>) -> impl Fn(SystemTime) -> Option<SystemTime> {
    move |after| {
        let start = function(after.duration_since(UNIX_EPOCH).unwrap().as_secs())?;
        Some(UNIX_EPOCH + secs(start))
    }
}

const INVALID_RESULT_WARNING: &str =
    "WARN job ignores an invalid result of its calendar key=report";

#[tokio::test]
async fn invalid_results_are_skipped_with_one_warning_per_episode() {
    let invalid_results: [fn(u64) -> Option<u64>; 4] =
        [|_| None, Some, |_| Some(5), |at| Some(at + 7)];
    for invalid_result in invalid_results {
        let log = Log::start();
        let fleet = Fleet::with_work_of(secs(0));
        let calendar = in_seconds(move |after| match after {
            1_000..3_990 | 9_000 => invalid_result(after),
            10_000.. => None,
            _ => Some((after + 1).next_multiple_of(1_000)),
        });
        let host = fleet.start(|job| job.calendar(calendar)).await;

        fleet.clock.advance(secs(10_001)).await;
        assert_eq!(fleet.completed(), [1, 4, 5, 6, 7, 8, 9, 10].map(|start| start * 1_000));
        assert_eq!((log.count(INVALID_RESULT_WARNING), log.count("WARN")), (2, 2));
        assert!(host.task.is_finished());
        assert!(host.task.await.unwrap().unwrap_err().to_string().contains("a further start"));
    }
}

#[tokio::test]
async fn weeks_of_invalid_results_are_skipped_in_few_calls() {
    const WEEK: u64 = 7 * 86_400;
    let calls = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&calls);
    let calendar = in_seconds(move |after| {
        counted.fetch_add(1, Relaxed);
        (after > 5 * WEEK).then(|| (after + 1).next_multiple_of(WEEK))
    });

    let log = Log::start();
    let fleet = Fleet::with_work_of(secs(0));
    let host = fleet.start(|job| job.calendar(calendar)).await;
    assert!(!host.task.is_finished());
    assert_eq!(log.count(&format!("{INVALID_RESULT_WARNING} next_start={}", 6 * WEEK)), 1);
    assert!(calls.load(Relaxed) < 150, "{calls:?}");
}

#[tokio::test]
async fn inconsistent_result_is_ignored_if_the_calendar_continues() {
    let log = Log::start();
    let fleet = Fleet::with_work_of(secs(0));
    fleet.clock.advance(secs(1_000)).await;
    let later_starts = starts_at(&[3_000, 4_000]);
    fleet
        .start(|job| job.calendar(move |at| skipping_calendar(at).or_else(|| later_starts(at))))
        .await;

    fleet.clock.advance(secs(1_000)).await;
    assert_eq!(fleet.completed(), [960, 2_000]);
    assert_eq!(log.count(INVALID_RESULT_WARNING), 1);
}
