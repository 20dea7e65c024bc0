//! Periods with an offset, and periods whose starts a function names.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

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
}
