//! What becomes of a period when the server, a host or the work fails.

use leasehold::{Effect, Error, ErrorKind, Job};
use leasehold_test_servers::Log;

use super::{Fleet, MODES, PERIOD, at_most_once};
use crate::support::{ms, secs};

/// Each call takes 100 ms, so a fault at these moments hits each call of the first turn.
const MOMENTS: [u64; 7] = [0, 50, 150, 250, 350, 450, 550];

#[tokio::test]
async fn lost_answers_at_any_step_neither_lose_a_period_nor_repeat_it() {
    for (mode, moment) in MODES.into_iter().flat_map(|mode| MOMENTS.map(|it| (mode, it))) {
        let fleet = Fleet::with_work_of(secs(0));
        fleet.server.set_latency(ms(100));
        let first = fleet.start(mode).await;
        fleet.start(mode).await;
        fleet.clock.advance(ms(moment)).await;
        first.faults.mute(true);
        fleet.clock.advance(secs(45)).await;
        first.faults.mute(false);
        fleet.clock.advance(secs(200)).await;
        assert_eq!(fleet.completed(), [0], "from {moment} ms");
    }
}

#[tokio::test]
async fn an_outage_at_any_step_only_delays_the_run() {
    for (mode, length) in [(MODES[0], 13), (MODES[0], 60), (MODES[1], 13)] {
        for moment in MOMENTS {
            let fleet = Fleet::with_work_of(secs(0));
            fleet.server.set_latency(ms(100));
            fleet.start(mode).await;
            fleet.start(mode).await;
            fleet.clock.advance(ms(moment)).await;
            fleet.server.set_down(true);
            fleet.clock.advance(secs(length)).await;
            fleet.server.set_down(false);
            fleet.clock.advance(secs(200)).await;
            assert_eq!(fleet.completed(), [0], "from {moment} ms for {length} s");
        }
    }
}

#[tokio::test]
async fn a_host_that_crashes_before_its_mark_lasts_leaves_the_period_to_the_next() {
    let fleet = Fleet::with_work_of(secs(0));
    fleet.server.set_latency(ms(100));
    let first = fleet.start(at_most_once).await;
    fleet.start(at_most_once).await;
    fleet.clock.advance(ms(450)).await;
    first.faults.freeze(true);
    first.task.abort();
    fleet.clock.advance(secs(40)).await;
    assert_eq!(fleet.completed(), [0]);
}

#[tokio::test]
async fn answers_that_outlast_the_op_timeout_cost_no_period() {
    for mode in MODES {
        let fleet = Fleet::with_work_of(secs(1));
        fleet.server.set_latency(ms(1_200));
        fleet.start(mode).await;
        fleet.start(mode).await;
        fleet.clock.advance(PERIOD + secs(200)).await;
        assert_eq!(fleet.completed(), [0, 300]);
    }
}

#[tokio::test]
async fn a_run_that_is_cut_off_is_a_warning_and_is_repeated_only_on_request() {
    for (mode, completed) in MODES.into_iter().zip([&[300][..], &[0, 300]]) {
        for is_crash in [true, false] {
            let log = Log::start();
            let fleet = Fleet::with_work_of(secs(60));
            let first = fleet.start(mode).await;
            fleet.start(mode).await;
            if is_crash {
                first.faults.freeze(true);
                first.task.abort();
            } else {
                first.locker.revoke("report").await.unwrap();
            }
            fleet.clock.advance(PERIOD + secs(100)).await;
            assert_eq!(fleet.completed(), completed);
            assert_eq!(log.count("WARN job failed"), 1);
        }
    }
}

#[tokio::test]
async fn work_that_fails_is_repeated_only_on_request_and_then_by_a_single_host_too() {
    for (mode, (begun, completed)) in MODES.into_iter().zip([(1, 0), (3, 1)]) {
        let fleet = Fleet::with_work_of(secs(1));
        fleet.work.lock().unwrap().failures = 2;
        fleet.start(mode).await;
        fleet.clock.advance(secs(200)).await;
        assert_eq!((fleet.begun().len(), fleet.completed().len()), (begun, completed));
    }
}

#[tokio::test]
async fn work_that_always_fails_is_repeated_ever_more_slowly_until_its_period_is_missed() {
    let log = Log::start();
    let fleet = Fleet::with_work_of(secs(0));
    fleet.work.lock().unwrap().failures = u32::MAX;
    fleet.start(Job::until_done).await;
    fleet.clock.advance(PERIOD).await;
    let begun = fleet.begun();
    assert!((10..=16).contains(&begun.len()) && begun.ends_with(&[(300, 300)]), "{begun:?}");
    assert_eq!(log.count("missed its period key=report run=\"0\" cause=\"out of paper\""), 1);
}

#[tokio::test]
async fn the_loop_outlasts_a_period_without_a_server_and_ends_at_an_error_that_stays() {
    let log = Log::start();
    let fleet = Fleet::with_work_of(secs(0));
    fleet.server.set_down(true);
    let host = fleet.start(at_most_once).await;
    fleet.clock.advance(PERIOD + secs(5)).await;
    fleet.server.set_down(false);
    fleet.clock.advance(secs(5)).await;
    assert_eq!(fleet.completed(), [300]);
    assert_eq!(log.count("WARN job missed"), 1);

    fleet.server.fail_next(Error::new(ErrorKind::Denied, Effect::None, "no permission"));
    fleet.clock.advance(PERIOD).await;
    assert!(host.task.is_finished());
    assert_eq!(host.task.await.unwrap().unwrap_err().kind(), ErrorKind::Denied);
}

#[tokio::test]
async fn a_waiting_host_copies_a_lasting_mark_once_and_creates_none() {
    let fleet = Fleet::with_work_of(secs(0));
    let other = leasehold::Locker::new(fleet.server.clone());
    let marks = async || other.inspect("report:0").await.unwrap().leases.len();
    let working = other.lock("report").keep_alive().await.unwrap();
    fleet.start(at_most_once).await;
    fleet.clock.advance(secs(10)).await;
    assert_eq!(marks().await, 0);

    // A mark lasts only once its author has released it.
    let mark = other.read("report:0").label("job-mark 5").min_hold(secs(900)).await.unwrap();
    fleet.clock.advance(secs(10)).await;
    assert_eq!(marks().await, 1);

    mark.finish().await.unwrap();
    fleet.clock.advance(secs(10)).await;
    assert_eq!(marks().await, 2);

    working.finish().await.unwrap();
    fleet.clock.advance(secs(10)).await;
    assert_eq!(marks().await, 2);
    assert_eq!(fleet.begun(), []);
}
