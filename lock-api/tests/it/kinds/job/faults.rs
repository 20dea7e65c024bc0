//! Tests jobs under failures of the server, a host or the work.

use leasehold::{Effect, Error, ErrorKind, Job};
use leasehold_test_servers::Log;

use super::{Fleet, Host, MODES, PERIOD, at_most_once};
use crate::support::{key, ms, secs};

/// Each request takes 100 ms, so faults at these times hit each request of the first run.
const FAULT_TIMES_MS: [u64; 12] = [0, 50, 150, 250, 350, 450, 550, 650, 750, 850, 950, 1_050];

#[tokio::test]
async fn lost_responses_neither_skip_nor_repeat_a_period() {
    for (mode, fault_at) in
        MODES.into_iter().flat_map(|mode| FAULT_TIMES_MS.map(|time| (mode, time)))
    {
        let fleet = Fleet::with_work_of(secs(0));
        fleet.server.set_latency(ms(100));
        let first = fleet.start(mode).await;
        fleet.start(mode).await;

        fleet.clock.advance(ms(fault_at)).await;
        first.faults.drop_responses(true);
        fleet.clock.advance(secs(45)).await;
        first.faults.drop_responses(false);

        fleet.clock.advance(secs(200)).await;
        assert_eq!(fleet.completed(), [0], "from {fault_at} ms");
    }
}

#[tokio::test]
async fn outage_at_any_step_only_delays_the_run() {
    for (mode, outage_secs) in [(MODES[0], 13), (MODES[0], 60), (MODES[1], 13)] {
        for fault_at in FAULT_TIMES_MS {
            let fleet = Fleet::with_work_of(secs(0));
            fleet.server.set_latency(ms(100));
            fleet.start(mode).await;
            fleet.start(mode).await;

            fleet.clock.advance(ms(fault_at)).await;
            fleet.server.set_down(true);
            fleet.clock.advance(secs(outage_secs)).await;
            fleet.server.set_down(false);

            fleet.clock.advance(secs(200)).await;
            assert_eq!(fleet.completed(), [0], "from {fault_at} ms for {outage_secs} s");
        }
    }
}

#[tokio::test]
async fn crash_before_the_mark_is_released_skips_no_period_silently() {
    let mut outcomes = Vec::new();
    for crash_at in (50..800).step_by(100) {
        let log = Log::start();
        let fleet = Fleet::with_work_of(secs(0));
        fleet.server.set_latency(ms(100));
        let first = fleet.start(at_most_once).await;
        fleet.start(at_most_once).await;

        fleet.clock.advance(ms(crash_at)).await;
        first.faults.drop_requests(true);
        first.task.abort();

        fleet.clock.advance(secs(70)).await;
        outcomes.push((fleet.completed().len(), log.count("WARN job may be skipped")));
    }

    // Only the last crash follows the grant of the mark, which then stays.
    assert_eq!(outcomes.pop(), Some((0, 1)));
    assert_eq!(outcomes, [(1, 0); 7]);
}

/// The other host must neither copy nor trust a mark that its author can still abandon.
#[tokio::test]
async fn host_runs_if_an_unconfirmed_mark_disappears() {
    let log = Log::start();
    let fleet = Fleet::with_work_of(secs(0));
    let other = leasehold::Locker::new(fleet.server.clone());
    let _mark = other.read("report:0").label("job-mark 5").min_hold(secs(900)).await.unwrap();
    fleet.start(at_most_once).await;

    fleet.clock.advance(secs(10)).await;
    assert_eq!(other.inspect("report:0").await.unwrap().leases.len(), 1);

    other.revoke("report:0").await.unwrap();
    fleet.clock.advance(secs(2)).await;
    assert_eq!(fleet.completed(), [0]);
    assert_eq!(log.count("job may be skipped"), 0);
}

/// The first mark has outlived its TTL, but a late release could still abandon it.
#[tokio::test]
async fn author_runs_only_once_a_release_of_its_mark_is_confirmed() {
    let fleet = Fleet::with_work_of(secs(0));
    fleet.server.set_latency(ms(100));
    let Host { faults, .. } = fleet.start(at_most_once).await;

    // The request for the mark is on its way.
    fleet.clock.advance(ms(650)).await;
    *faults.partitioned_key.lock().unwrap() = Some(key("report:0"));
    fleet.clock.advance(secs(100)).await;
    assert_eq!(fleet.started(), []);

    *faults.partitioned_key.lock().unwrap() = None;
    fleet.clock.advance(secs(70)).await;
    assert_eq!(fleet.completed(), [0]);
}

#[tokio::test]
async fn latency_above_op_timeout_misses_no_period() {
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
async fn interrupted_run_warns_and_is_retried_only_with_until_done() {
    for (mode, completed) in MODES.into_iter().zip([&[300][..], &[0, 300]]) {
        for is_crash in [true, false] {
            let log = Log::start();
            let fleet = Fleet::with_work_of(secs(60));
            let first = fleet.start(mode).await;
            fleet.start(mode).await;

            if is_crash {
                first.faults.drop_requests(true);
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

/// There is a single host, so it retries its own run.
#[tokio::test]
async fn failed_work_is_retried_only_with_until_done() {
    for (mode, (started, completed)) in MODES.into_iter().zip([(1, 0), (3, 1)]) {
        let fleet = Fleet::with_work_of(secs(1));
        fleet.work.lock().unwrap().failures = 2;
        fleet.start(mode).await;

        fleet.clock.advance(secs(200)).await;
        assert_eq!((fleet.started().len(), fleet.completed().len()), (started, completed));
    }
}

#[tokio::test]
async fn until_done_retries_with_backoff_until_the_period_is_missed() {
    let log = Log::start();
    let fleet = Fleet::with_work_of(secs(0));
    fleet.work.lock().unwrap().failures = u32::MAX;
    fleet.start(Job::until_done).await;

    fleet.clock.advance(PERIOD).await;
    let started = fleet.started();
    assert!((10..=16).contains(&started.len()) && started.ends_with(&[(300, 300)]), "{started:?}");
    assert_eq!(log.count("missed its period key=report run=\"0\" cause=\"out of paper\""), 1);
}

#[tokio::test]
async fn run_survives_a_long_outage_but_returns_a_permanent_error() {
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
async fn waiting_host_copies_only_a_released_mark_and_only_once() {
    let fleet = Fleet::with_work_of(secs(0));
    let other = leasehold::Locker::new(fleet.server.clone());
    let mark_count = async || other.inspect("report:0").await.unwrap().leases.len();
    let working = other.lock("report").keep_alive().await.unwrap();

    fleet.start(at_most_once).await;
    fleet.clock.advance(secs(10)).await;
    assert_eq!(mark_count().await, 0);

    // A mark becomes final only when its holder releases it.
    let mark = other.read("report:0").label("job-mark 5").min_hold(secs(900)).await.unwrap();
    fleet.clock.advance(secs(10)).await;
    assert_eq!(mark_count().await, 1);

    mark.finish().await.unwrap();
    fleet.clock.advance(secs(10)).await;
    assert_eq!(mark_count().await, 2);

    working.finish().await.unwrap();
    fleet.clock.advance(secs(10)).await;
    assert_eq!(mark_count().await, 2);
    assert_eq!(fleet.started(), []);
}
