//! Periods with an offset, and periods whose starts a function names.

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
async fn an_offset_moves_each_start_and_the_key_of_its_mark() {
    let fleet = Fleet::with_work_of(secs(5));
    fleet.clock.advance(secs(310)).await;
    let host = fleet.start(|job| job.offset(secs(70))).await;
    fleet.start(|job| job.offset(secs(70))).await;

    fleet.clock.advance(secs(400)).await;
    assert_eq!(fleet.begun(), [(70, 310), (370, 370), (670, 670)]);
    assert!(host.locker.is_locked("report:670").await.unwrap());
}

#[tokio::test]
async fn a_new_host_takes_part_for_one_period_after_a_start_but_not_beyond_the_next() {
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
            assert_eq!(fleet.begun()[0], first_run);
        }
    }
}

#[tokio::test]
async fn a_run_is_completed_although_all_hosts_are_replaced_during_it() {
    let nightly = |job: Job| job.until_done().calendar(starts_at(&[100, 9_000]));
    let fleet = Fleet::with_work_of(secs(60));
    let old_hosts = [fleet.start(nightly).await, fleet.start(nightly).await];
    fleet.clock.advance(secs(100)).await;

    for host in old_hosts {
        fleet.clock.advance(secs(20)).await;
        host.faults.freeze(true);
        host.task.abort();
        fleet.start(nightly).await;
    }
    fleet.clock.advance(secs(1_000)).await;
    assert_eq!(fleet.completed(), [100]);
}

#[tokio::test]
async fn a_long_run_misses_only_the_periods_that_it_blocks_and_the_last_start_has_its_run() {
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
async fn of_millions_of_starts_within_the_period_the_last_one_runs() {
    let fleet = Fleet::with_work_of(secs(0));
    fleet.clock.advance(secs(3_000_000) + ms(500)).await;
    let locker = Locker::new(fleet.server.clone());
    let job = locker.job("report", secs(29 * 86_400)).calendar(|after| Some(after + secs(1)));

    fleet.spawn(job, &locker);
    fleet.clock.advance(secs(1)).await;
    assert_eq!(fleet.completed(), [3_000_000, 3_000_001]);
}

/// Skips two starts, but only if it is asked at 900 s.
fn skipping(after: SystemTime) -> Option<SystemTime> {
    let skips = after == UNIX_EPOCH + secs(900);
    starts_at(if skips { &[2_000] } else { &[800, 950, 960, 2_000] })(after)
}

#[tokio::test]
async fn a_bad_offset_or_calendar_is_an_error_before_any_run() {
    let refuses = async |set: fn(Job) -> Job, words: &str| {
        let log = Log::start();
        let fleet = Fleet::with_work_of(secs(0));
        fleet.clock.advance(secs(1_000)).await;
        let host = fleet.start(set).await;

        assert!(host.task.is_finished() && fleet.begun().is_empty(), "{words}");
        let error = host.task.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains(words), "{error}");
        assert_eq!(log.count("ERROR job ended"), 1);
    };

    refuses(|job| job.offset(PERIOD), "below the period of 300s").await;
    refuses(|job| job.offset(Duration::MAX), "below the period of 300s").await;
    refuses(|job| job.offset(ms(1_500)), "value=`1.5s`").await;
    refuses(|job| job.offset(secs(1)).calendar(Some), "unset for a job with a calendar").await;
    refuses(|job| job.calendar(Some).offset(secs(1)), "unset for a job with a calendar").await;
    refuses(|job| job.calendar(|after| Some(after + PERIOD)), "when it is asked").await;
    refuses(|job| job.calendar(|after| Some(after + ms(1_500))), "whole seconds").await;
    refuses(|job| job.calendar(Some), "later than its argument").await;
    refuses(|job| job.calendar(|_| Some(UNIX_EPOCH + secs(2_000))), "later than").await;
    refuses(|job| job.calendar(skipping), "another answer skips").await;
    refuses(|job| job.calendar(|_| None), "a further start").await;

    // These return valid starts for most arguments, but never lead from one start to the next.
    refuses(|job| job.calendar(in_seconds(|at| Some(at.next_multiple_of(60)))), "later than").await;
    refuses(|job| job.calendar(in_seconds(|at| Some(at / 3_600 * 3_600 + 900))), "later than")
        .await;
    refuses(|job| job.calendar(in_seconds(inclusive_list)), "later than").await;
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

const IGNORED: &str = "WARN job ignores an invalid result of its calendar key=report";

#[tokio::test]
async fn invalid_results_cost_no_valid_start_and_each_episode_has_one_warning() {
    let oddities: [fn(u64) -> Option<u64>; 4] = [|_| None, Some, |_| Some(5), |at| Some(at + 7)];
    for oddity in oddities {
        let log = Log::start();
        let fleet = Fleet::with_work_of(secs(0));
        let calendar = in_seconds(move |after| match after {
            1_000..3_990 | 9_000 => oddity(after),
            10_000.. => None,
            _ => Some((after + 1).next_multiple_of(1_000)),
        });
        let host = fleet.start(|job| job.calendar(calendar)).await;

        fleet.clock.advance(secs(10_001)).await;
        assert_eq!(fleet.completed(), [1, 4, 5, 6, 7, 8, 9, 10].map(|start| start * 1_000));
        assert_eq!((log.count(IGNORED), log.count("WARN")), (2, 2));
        assert!(host.task.is_finished());
        assert!(host.task.await.unwrap().unwrap_err().to_string().contains("a further start"));
    }
}

#[tokio::test]
async fn a_host_starts_within_weeks_of_invalid_results_in_a_bounded_number_of_calls() {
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
    assert_eq!(log.count(&format!("{IGNORED} next_start={}", 6 * WEEK)), 1);
    assert!(calls.load(Relaxed) < 150, "{calls:?}");
}

#[tokio::test]
async fn a_result_that_skips_starts_does_not_end_a_calendar_that_goes_on() {
    let log = Log::start();
    let fleet = Fleet::with_work_of(secs(0));
    fleet.clock.advance(secs(1_000)).await;
    let later_starts = starts_at(&[3_000, 4_000]);
    fleet.start(|job| job.calendar(move |at| skipping(at).or_else(|| later_starts(at)))).await;

    fleet.clock.advance(secs(1_000)).await;
    assert_eq!(fleet.completed(), [960, 2_000]);
    assert_eq!(log.count(IGNORED), 1);
}
